// Shows the cluster or its data, as the page's address says. For the cluster it asks the node every two seconds while the page is
// visible.

import * as address from './address.js';
import * as data from './data.js';
import { wantToken } from './login.js';
import * as session from './session.js';
import * as latency from './latency.js';
import * as requests from './requests.js';
import * as ring from './ring.js';
import { showChange, showHistory, showPlan } from './changing.js';
import { showSlowest } from './commands.js';
import { showNodes } from './nodes.js';
import { showFigures, showIdentity, showProblems, showVerdict } from './panels.js';
import { showRegions } from './regions.js';
import { showFeeds } from './feeds.js';
import { showRestorePoint } from './backups.js';
import { showQuotas } from './quotas.js';
import { showStrictBuckets } from './strict.js';
import * as user from './user.js';
import { byId, write } from './write.js';

const EVERY_MS = 2000;
const history = new latency.History();
const rates = new requests.Rates();
const drawRequests = requests.mount(byId('requests'));
const drawLatency = latency.mount(byId('latency'));
let layout = '';
let markRing = null;
let answeredAt = null;
let timer = null;
let asking = false;
const isData = () => address.read(window.location.hash) !== null;

async function show() {
  // If this request fails, the charts begin empty.
  const recalled = history.hasGap(performance.now()) && session.ask('v1/cluster/overview/latency').catch(() => ({ nodes: [] }));
  const compact = session.send('v1/cluster/overview', { headers: { prefer: 'return=minimal' } });
  const [{ json: overview }, past] = await Promise.all([compact, recalled]);
  if (overview.asked.layout.hash !== layout) {
    markRing = ring.draw(byId('ring'), byId('copies'), await session.ask('v1/cluster/ring'), (text) => write(byId('ring-words'), text));
    layout = overview.asked.layout.hash;
  }
  const now = performance.now();
  if (past) history.recall(past.nodes, now);
  if (past) rates.recall(past.nodes, now);
  history.add(overview, now);
  rates.add(overview, now);
  showVerdict(overview);
  showIdentity(overview.asked);
  showProblems(overview);
  showRegions(overview);
  showStrictBuckets(overview);
  showFeeds(overview);
  showRestorePoint(overview);
  showQuotas(overview);
  showSlowest();
  showFigures(overview);
  showNodes(byId('nodes'), overview);
  showChange(overview);
  showPlan(overview);
  showHistory(overview);
  markRing(overview.nodes);
  drawRequests(rates, now);
  drawLatency(history, now);
  answeredAt = new Date();
}

function silent(why) {
  const since = answeredAt === null ? '' : ` What is below is of ${answeredAt.toLocaleTimeString([], { hourCycle: 'h23' })}.`;
  const banner = byId('banner');
  write(banner, why === null ? '' : `The node that served this page gives no answer: ${why}.${since} It is asked again every two seconds; another node's /ui shows the cluster as well.`);
  banner.hidden = why === null || isData();
  byId('content').classList.toggle('stale', why !== null);
}

function barred(why) {
  write(byId('banner'), `${why} You can still see the data that you may read.`);
  byId('banner').hidden = isData();
}

/** Opens the data view for a user who may not see the cluster, unless the address asks for the cluster. */
async function greet() {
  await user.refresh();
  if (window.location.hash === '' && !user.may('metrics')) window.location.replace('#data');
}

async function look() {
  if (asking || document.hidden || isData()) return;
  asking = true;
  clearTimeout(timer);
  let again = true;
  try {
    await show();
    silent(null);
    write(byId('freshness'), `as of ${answeredAt.toLocaleTimeString([], { hourCycle: 'h23' })}`);
  } catch (error) {
    if (error instanceof session.TokenWanted) {
      silent(null);
      wantToken(route);
      again = false;
    } else if (error.status === 403) {
      barred(session.sentence(error));
      again = false;
    } else if (error instanceof session.NoAnswer) {
      silent(error.message);
      write(byId('freshness'), 'no answer');
    } else {
      silent('its answer is not what this page expects');
      console.error(error);
    }
  }
  asking = false;
  if (again) timer = setTimeout(look, EVERY_MS);
}

function route() {
  const place = address.read(window.location.hash);
  byId('content').hidden = place !== null;
  byId('data').hidden = place === null;
  byId('to-cluster').setAttribute('aria-current', place === null ? 'page' : 'false');
  byId('to-data').setAttribute('aria-current', place === null ? 'false' : 'page');
  for (const id of ['skip', 'identity', 'freshness']) byId(id).hidden = place !== null;
  silent(null);
  if (place === null) {
    data.leave();
    greet();
    look();
  } else {
    data.show(place);
  }
}

window.addEventListener('hashchange', route);
document.addEventListener('visibilitychange', () => {
  if (isData()) return;
  if (document.hidden) {
    clearTimeout(timer);
    write(byId('freshness'), 'paused');
  } else {
    look();
  }
});
route();
