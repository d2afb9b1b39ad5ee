// The part of the page that shows data: the buckets, the keys of one, and the open key.

import { code, isBucket, keyOf, link, name, read } from './address.js';
import { followBucket, onRun } from './commands.js';
import { mayDrop } from './drafts.js';
import * as entry from './entry.js';
import { showCreate } from './forms.js';
import { wantToken } from './login.js';
import { byName, bytes, count, span } from './model.js';
import { named, styled } from './plain.js';
import * as session from './session.js';
import * as store from './store.js';
import * as user from './user.js';
import { byId, made, write } from './write.js';

const PAGE = 50;
/** A list of up to this many keys is counted and sorted. Nodes list keys in the order of their hashes. */
const SORTED_MAX = 1000;
/** Leaves some of the browser's six connections for the open key. */
const SIZES_AT_ONCE = 3;
let place = null;
let reading = new AbortController();

const listOf = ({ bucket, prefix, conflicts, after }) => JSON.stringify([bucket, prefix, conflicts, after]);
const say = (text) => write(byId('keys-note'), text);

function anchor(address, ...children) {
  const element = made('a', ...children);
  element.href = address;
  return element;
}

/** Marks the open key in the list. */
function markOpen() {
  for (const element of byId('keys').querySelectorAll('a')) {
    if (element.dataset.key !== undefined && element.dataset.key === place.key) element.setAttribute('aria-current', 'true');
    else element.removeAttribute('aria-current');
  }
}

/** Returns a time in its largest unit. */
const roughly = (ms) => span(Math.max(ms, 0)).split(' ', 2).join(' ');

function row(line) {
  const key = keyOf(line);
  const versions = line.siblings > 1 ? [styled('span', 'several', `${line.siblings} versions`)] : [];
  const element = anchor(link({ ...place, key }), named(name(key)), ...versions);
  element.dataset.key = key;
  const type = entry.TYPES[line.type] || line.type || 'string';
  const expires = line.expires ? `in ${roughly(Date.parse(line.expires) - Date.now())}` : 'never';
  const typeCell = styled('span', 'quiet', type);
  typeCell.dataset.type = line.type || 'string';
  return made('li', element, typeCell, styled('span', 'quiet size', '…'), styled('span', 'quiet', expires));
}

/** Fills in the sizes of the listed keys. A listing has none, because it reads no values. */
async function showSizes(bucket, signal) {
  const waiting = [...byId('keys').children];
  const work = async () => {
    while (waiting.length > 0 && !signal.aborted) {
      const item = waiting.shift();
      const size = await store.size({ bucket, key: item.firstChild.dataset.key }, signal).catch(() => undefined);
      write(item.querySelector('.size'), bytes(size));
    }
  };
  await Promise.all(Array.from({ length: SIZES_AT_ONCE }, work));
}

/** Returns the keys of a page and one more, and the number of all keys unless there are too many to sort. Calls `each` as keys arrive. */
async function readPage(asked, signal, each) {
  const all = [];
  await store.list({ ...asked, after: '' }, SORTED_MAX + 1, signal, (line) => {
    all.push({ ...line, title: name(keyOf(line)) });
    each(all);
  });
  if (all.length <= SORTED_MAX) {
    const order = (a, b) => byName(a, b) || Number(a > b) - Number(a < b);
    const rest = all.filter(({ title }) => asked.after === '' || order(title, name(asked.after)) > 0);
    return { lines: rest.sort((a, b) => order(a.title, b.title)), total: all.length };
  }
  if (asked.after === '') return { lines: all };
  const lines = [];
  await store.list(asked, PAGE + 1, signal, (line) => lines.push(line));
  return { lines };
}

async function showKeys(signal) {
  const asked = place;
  write(byId('keys-title'), `Keys of ${asked.bucket}`);
  // The first keys show as they come, since a listing may be slow, or fail at a partition without a quorum.
  const showsEarly = asked.after === '' && byId('keys').children.length === 0;
  const { lines, total } = await readPage(asked, signal, (all) => {
    if (signal.aborted) return;
    if (showsEarly && all.length <= PAGE) byId('keys').append(row(all.at(-1)));
    say(`Asking for more: ${count(all.length)} so far …`);
  });
  if (signal.aborted) return;
  const amount = total === undefined ? `over ${count(SORTED_MAX)}, unsorted` : count(total);
  byId('keys-title').append(styled('span', 'quiet', ` ${amount}`));
  byId('keys-head').hidden = lines.length === 0;
  byId('keys').replaceChildren(...lines.slice(0, PAGE).map(row));
  const of = asked.conflicts ? 'keys in conflict' : 'keys';
  const begin = asked.prefix === '' ? '' : ' that begin so';
  say(lines.length > 0 ? '' : asked.after === '' ? `There are no ${of}${begin}.` : `There are no more ${of}.`);
  const next = lines.length > PAGE ? [anchor(link({ ...asked, key: '', after: keyOf(lines[PAGE - 1]) }), 'Next page')] : [];
  const first = asked.after === '' ? [] : [anchor(link({ ...asked, key: '', after: '' }), 'First page')];
  byId('pages').replaceChildren(...first, ...next, anchor('#data', 'All buckets'));
  markOpen();
  await showSizes(asked.bucket, signal);
}

/** Offers names of buckets while a person types one. */
const offer = (buckets) => byId('buckets').replaceChildren(...buckets.map((bucket) => new Option(bucket, bucket)));

async function showBuckets(signal) {
  write(byId('keys-title'), 'Buckets');
  const { buckets, incomplete, strict = [] } = await store.bucketSizes(user.may('read'));
  if (signal.aborted) return;
  // The node lists only the buckets in which the user may read all keys, or whose sizes they may see.
  const isListed = (bucket) => user.may('read', bucket) && buckets.some((size) => size.bucket === bucket);
  const granted = user.scopes('read').filter(({ bucket }) => bucket !== '' && !isListed(bucket));
  offer([...new Set([...buckets, ...granted].map(({ bucket }) => bucket))]);
  byId('keys').replaceChildren(...buckets.map((size) => {
    const figures = size.keys === undefined ? [] : [`${count(size.keys)} ${size.keys === 1 ? 'key' : 'keys'}`, bytes(size.bytes)];
    const cells = figures.map((figure) => styled('span', 'quiet', figure));
    const title = user.may('read', size.bucket) ? anchor(link({ ...place, bucket: size.bucket }), named(size.bucket)) : made('div', named(size.bucket));
    if (strict.includes(size.bucket)) title.append(styled('span', 'quiet', 'strict'));
    return made('li', title, ...cells);
  }), ...granted.map((scope) => made('li', user.linkTo(scope, scope.prefix === '' ? scope.bucket : `${scope.bucket}: keys that begin with “${name(scope.prefix)}”`))));
  if (user.scopes('read').length === 0) say('You may not read any keys.');
  else if (buckets.length + granted.length === 0) say('There is no data yet.');
  else if (place.prefix !== '' || place.conflicts) say('Choose a bucket: keys are searched within one.');
  else say(incomplete ? `${incomplete[0].toUpperCase()}${incomplete.slice(1)}.` : '');
}

/** Says which keys the user may list, in the place of those that they asked for. */
function showScopes() {
  const readable = user.scopes('read');
  const links = readable.flatMap((scope, at) => [at === 0 ? '' : ', and ', user.linkTo(scope, user.describe(scope))]);
  write(byId('keys-title'), `Keys of ${place.bucket}`);
  byId('keys-note').replaceChildren(...(readable.length === 0 ? ['You may not read any keys.'] : ['You may read only ', ...links, '.']));
}

/** Shows the buckets or keys. With `isRefresh`, the old list stays until the new one is there. */
async function fill(isRefresh = false) {
  reading.abort();
  reading = new AbortController();
  const { signal } = reading;
  if (!isRefresh) {
    byId('keys').replaceChildren();
    byId('keys-head').hidden = true;
    byId('pages').replaceChildren();
  }
  say('Asking the node …');
  try {
    await user.refresh();
    if (signal.aborted) return;
    if (place.bucket === '') await showBuckets(signal);
    else if (!isBucket(place.bucket)) say('No bucket can have this name: it has 1 to 64 letters, digits and _ - . and does not begin with a dot.');
    else if (user.may('read', place.bucket, code(place.prefix))) await showKeys(signal);
    else showScopes();
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof session.TokenWanted) wantToken(fill);
    else if (error.status === 403 && place.bucket === '') say(`${session.sentence(error)} You can type the name of a bucket above.`);
    else say(session.sentence(error));
  }
}

/** Shows a place that `address.js` has read. */
export function show(next) {
  const isNew = place === null || listOf(place) !== listOf(next);
  const before = place;
  place = next;
  byId('bucket').value = next.bucket;
  byId('prefix').value = next.prefix;
  byId('conflicts').checked = next.conflicts;
  byId('shelf').classList.toggle('open', next.key !== '');
  document.title = [next.key && name(next.key), next.bucket, 'Gramme'].filter(Boolean).join(' – ');
  if (before?.bucket !== next.bucket) followBucket(next.bucket);
  if (isNew) fill();
  else markOpen();
  entry.open(isBucket(next.bucket) ? next : { ...next, key: '' });
  if (next.key === '' && before !== null && before.key !== '') {
    const last = [...byId('keys').querySelectorAll('a')].find((element) => element.dataset.key === before.key);
    if (last) last.focus();
  }
}

/** Closes the open key, so that the page no longer follows it. */
export function leave() {
  if (place !== null) entry.open({ ...place, key: '' });
}

function find() {
  const wanted = { bucket: byId('bucket').value.trim(), prefix: byId('prefix').value, conflicts: byId('conflicts').checked };
  const address = link(wanted);
  if (address === window.location.hash) fill();
  else window.location.hash = address;
}

byId('find').addEventListener('submit', (event) => {
  event.preventDefault();
  find();
});
byId('conflicts').addEventListener('change', find);
byId('bucket').addEventListener('focus', () => {
  // A person who may not see all names types one.
  if (byId('buckets').children.length === 0) store.buckets().then(offer, () => {});
});
byId('new').addEventListener('click', () => mayDrop(byId('create')) && showCreate(byId('create'), place.bucket, (address) => {
  if (listOf(read(address)) === listOf(place)) fill();
  window.location.hash = address;
}));
entry.onWritten(() => fill(true));
onRun(() => fill(true));
