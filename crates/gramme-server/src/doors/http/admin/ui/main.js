// Shows the cluster or its data, as the page's address says. For the cluster it asks the node every second while the page is visible.

import * as address from './address.js';
import * as data from './data.js';
import { mayDrop } from './drafts.js';
import { wantToken } from './login.js';
import * as session from './session.js';
import * as latency from './latency.js';
import * as requests from './requests.js';
import * as ring from './ring.js';
import { showActivity } from './activity.js';
import { showChange, showHistory, showPlan } from './changing.js';
import { showNodes } from './nodes.js';
import { showFigures, showIdentity, showProblems } from './panels.js';
import { showRegions } from './regions.js';
import { showFeeds } from './feeds.js';
import { showRestorePoint } from './backups.js';
import { showQuotas } from './quotas.js';
import { showStrictBuckets } from './strict.js';
import * as user from './user.js';
import * as verdict from './verdict.js';
import { byId, write } from './write.js';

const EVERY_MS = 1000;
/** An answer takes longer while a member is silent. A shorter pause keeps the verdict from expiring meanwhile. */
const TROUBLED_EVERY_MS = 500;
const history = new latency.History();
const rates = new requests.Rates();
const drawRequests = requests.mount(byId('requests'));
const drawLatency = latency.mount(byId('latency'));
let layout = '';
let markRing = null;
let timer = null;
let asking = false;
let isBarred = false;
let latest = null;
const isData = () => address.read(window.location.hash) !== null;
const isWatched = () => !document.hidden && !isData();

async function show() {
  // If this request fails, the charts begin empty.
  const recalled = history.hasGap(performance.now()) && session.ask('v1/cluster/overview/latency').catch(() => ({ nodes: [] }));
  const { json: overview } = await session.send('v1/cluster/overview', { headers: { prefer: 'return=minimal' } });
  if (!isWatched()) return;
  verdict.fresh(overview);
  // The node gives the same answer for a second.
  const isRepeated = latest?.asked.node.uptime_ms === overview.asked.node.uptime_ms;
  latest = overview;
  if (isRepeated) return;
  const past = await recalled;
  if (overview.asked.layout.hash !== layout) {
    markRing = ring.draw(byId('ring'), byId('copies'), await session.ask('v1/cluster/ring'), (text) => write(byId('ring-words'), text));
    layout = overview.asked.layout.hash;
  }
  const now = performance.now();
  if (past) history.recall(past.nodes, now);
  if (past) rates.recall(past.nodes, now);
  history.add(overview, now);
  rates.add(overview, now);
  showIdentity(overview.asked);
  showProblems(overview);
  showRegions(overview);
  showStrictBuckets(overview);
  showFeeds(overview);
  showRestorePoint(overview);
  showQuotas(overview);
  showActivity();
  showFigures(overview);
  showNodes(byId('nodes'), overview);
  showChange(overview);
  showPlan(overview);
  showHistory(overview);
  markRing(overview.nodes);
  drawRequests(rates, now);
  drawLatency(history, now);
}

/** Opens the data view for a user who may not see the cluster, unless the address asks for the cluster. */
async function greet() {
  await user.refresh();
  if (window.location.hash === '' && !user.may('metrics')) window.location.replace('#data');
}

async function look() {
  if (asking || !isWatched()) return;
  asking = true;
  clearTimeout(timer);
  let pause = EVERY_MS;
  try {
    await show();
    if (latest?.verdict.level !== 'healthy') pause = TROUBLED_EVERY_MS;
    if (isBarred) user.refresh();
    isBarred = false;
  } catch (error) {
    isBarred = error.status === 403;
    if (error instanceof session.TokenWanted) {
      verdict.paused();
      wantToken(route);
      pause = null;
    } else if (!isWatched()) {
      pause = null;
    } else if (isBarred) {
      verdict.barred(error.message);
    } else if (error instanceof session.NoAnswer) {
      verdict.silent(error.message);
    } else {
      verdict.silent('its answer is not what this page expects');
      console.error(error);
    }
  }
  asking = false;
  if (pause !== null) timer = setTimeout(look, pause);
}

/** Starts or stops asking about the cluster. */
function watch() {
  if (isWatched()) verdict.asking();
  else verdict.paused();
  look();
}

function route() {
  const place = address.read(window.location.hash);
  byId('content').hidden = place !== null;
  byId('data').hidden = place === null;
  byId('to-cluster').setAttribute('aria-current', place === null ? 'page' : 'false');
  byId('to-data').setAttribute('aria-current', place === null ? 'false' : 'page');
  for (const id of ['skip', 'identity', 'freshness']) byId(id).hidden = place !== null;
  watch();
  if (place === null) {
    data.leave();
    greet();
  } else {
    data.show(place);
  }
}

window.addEventListener('hashchange', ({ oldURL }) => {
  const [from, to] = [new URL(oldURL).hash, window.location.hash].map(address.read);
  const isSameKey = from?.bucket === to?.bucket && from?.key === to?.key;
  if (isSameKey || mayDrop(byId('entry'))) route();
  else window.history.pushState(null, '', oldURL);
});
document.addEventListener('visibilitychange', watch);
route();
