// Turns the overview into plain values for the page. This file touches no document, clock or network.

import { link } from './address.js';

/** Returns a field deep in an answer, by a path such as `says.node.hints`, or `undefined` if a step is missing. */
export function at(answer, path) {
  return path.split('.').reduce((value, step) => (value == null ? undefined : value[step]), answer);
}

const isNumber = (value) => typeof value === 'number' && Number.isFinite(value);

export function count(number) {
  return isNumber(number) ? Math.round(number).toString().replace(/\B(?=(\d{3})+$)/g, ',') : '–';
}

export function bytes(number) {
  if (!isNumber(number)) return '–';
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  while (number >= 1024 && unit < units.length - 1) {
    number /= 1024;
    unit += 1;
  }
  return `${unit === 0 || number >= 10 ? Math.round(number) : number.toFixed(1)} ${units[unit]}`;
}

export function span(ms) {
  if (!isNumber(ms)) return '–';
  const s = Math.floor(ms / 1000);
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}

export function micros(us) {
  if (!isNumber(us)) return '–';
  if (us < 1000) return `${Math.round(us)} µs`;
  if (us < 10000) return `${(us / 1000).toFixed(1)} ms`;
  return us < 1e6 ? `${Math.round(us / 1000)} ms` : `${(us / 1e6).toFixed(1)} s`;
}

export const percent = (share) => (isNumber(share) ? `${(share * 100).toFixed(1)} %` : '–');

/** Returns a rate per second. Small ones keep a decimal, so that a few failures do not show as none. */
export function rate(number) {
  if (!isNumber(number)) return '–';
  return `${number > 0 && number < 10 ? Math.max(number, 0.1).toFixed(1) : count(number)}/s`;
}

/** Compares names so that node-2 comes before node-10. */
export const byName = new Intl.Collator('en', { numeric: true }).compare;

/** Sums up the latest requests of all nodes' clients: the total, the hottest partition, and what each node carries. */
export function load(overview) {
  const perSecond = (node, number) => number / Math.max(at(node, 'says.load.window_ms') / 1000, 1);
  const told = overview.nodes.filter((node) => at(node, 'says.load.requests') !== undefined);
  const total = told.reduce((all, node) => all + perSecond(node, at(node, 'says.load.requests')), 0);
  const hot = new Map();
  const carried = new Map(overview.nodes.map((node) => [node.name, node.carries_per_s]));
  for (const node of told) {
    for (const { partition, requests, homes } of at(node, 'says.load.hottest')) {
      const known = hot.get(partition) || { partition, requests: 0, homes };
      hot.set(partition, { ...known, requests: known.requests + perSecond(node, requests) });
    }
  }
  const all = [...carried.values()].reduce((one, other) => one + other, 0);
  const weights = overview.nodes.reduce((all, node) => all + (at(node, 'described.weight') || 0), 0);
  const shares = new Map(overview.nodes.map((node) => {
    const carries = all > 0 ? carried.get(node.name) / all : undefined;
    const fair = weights > 0 ? at(node, 'described.weight') / weights : undefined;
    // The paper, 6.2, allows the same deviation.
    return [node.name, { carries, fair, isOut: Math.abs(carries - fair) > 0.15 * fair }];
  }));
  return { total, shares, hottest: [...hot.values()].sort((a, b) => b.requests - a.requests)[0] };
}

/** Returns one row of the table of nodes. */
export function row(node, share) {
  const waits = at(node, 'says.store.reclaim_blocked_by') || [];
  return {
    name: node.name,
    isAsked: at(node, 'described.self') === true,
    state: node.state,
    colour: node.colour,
    address: at(node, 'described.http') || '–',
    zone: at(node, 'described.zone') || '–',
    version: at(node, 'says.version') || '–',
    stored: bytes(at(node, 'says.store.stored_bytes')),
    load: percent(share && share.carries),
    isOut: Boolean(share && share.isOut),
    sync: micros(at(node, 'says.store.sync_mean_us')),
    hints: count(at(node, 'says.node.hints')),
    oldestHint: at(node, 'says.node.hints') > 0 ? span(at(node, 'says.node.hint_oldest_ms')) : '–',
    verified: span(verified([node])),
    unseen: count(unseen(node)),
    tombstones: count(at(node, 'says.store.tombstones')),
    waitsFor: waits.length > 0 ? waits.join(', ') : '–',
    uptime: span(at(node, 'says.node.uptime_ms')),
  };
}

/** Returns how many writes other homes have seen and this node has not. What a new home still fetches does not count. */
export function unseen(node) {
  return at(node, 'says.node.filling') > 0 ? undefined : at(node, 'says.node.unseen');
}

const NAMED_MAX = 3;

/** Returns the text of a problem without its amounts and plurals, which differ from node to node. */
const kindOf = (text) => text.replace(/(?<![\w.:-])\d[\d,.]*( ([KMGT]iB|B|min|[shd])\b)?/g, '#').replace(/(# \w+?)s\b/g, '$1');

/** Returns one line for each problem of these nodes, with the names of all that have it. */
function grouped(nodes) {
  const groups = new Map();
  for (const { name, problems: all } of nodes) {
    for (const problem of all) {
      const kind = `${kindOf(problem.what)}\n${problem.remedy}`;
      groups.set(kind, [...(groups.get(kind) || []), { name, ...problem }]);
    }
  }
  return [...groups.values()].map((group) => {
    const [{ name, what, remedy }] = group;
    const more = group.length > NAMED_MAX ? ` and ${group.length - NAMED_MAX} more` : '';
    const node = group.slice(0, NAMED_MAX).map((one) => one.name).join(', ') + more;
    return { node, what: group.every((one) => one.what === what) ? what : `${what} (figures of ${name})`, remedy };
  });
}

/** Returns all problems with their subjects, causes first, in the order of `overview.problems`. Nodes with the same problem share a line. */
export function problems(overview) {
  const rank = { red: 0, yellow: 1, green: 2 };
  const worst = overview.nodes.filter((node) => !node.in_outage).sort((a, b) => rank[a.colour] - rank[b.colour] || byName(a.name, b.name));
  const ofNodes = (isWell) => grouped(worst.filter((node) => (node.colour === 'green') === isWell));
  const line = ({ subject, what, remedy }) => ({ node: subject, what, remedy });
  const about = (...areas) => (overview.problems ?? []).filter(({ area }) => areas.includes(area)).map(line);
  return [...overview.outages.map(line), ...ofNodes(false), ...about('strict', 'ring', 'requests'), ...ofNodes(true), ...about('regions')];
}

const sum = (nodes, path) => nodes.reduce((total, node) => total + (at(node, path) || 0), 0);
const most = (nodes, path) => {
  const values = nodes.map((node) => at(node, path)).filter(isNumber);
  return values.length > 0 ? Math.max(...values) : undefined;
};

/** Returns the age of the oldest audit that found two copies the same, or `undefined` if there was none yet. */
function verified(nodes) {
  return most(nodes, 'says.audits.verified_ms');
}

function audited(nodes) {
  const age = verified(nodes);
  if (age !== undefined) return `${span(age)} ago`;
  return sum(nodes, 'says.audits.missing') > 0 ? `none yet; the first within ${span(most(nodes, 'says.audits.interval_ms'))}` : 'no other copies';
}

/** Returns how many keys have several values, with the command that lists them and the address at which the page does. */
function conflicts(nodes) {
  const told = nodes.flatMap((node) => at(node, 'says.conflicts.buckets') || []);
  const keys = told.reduce((total, bucket) => total + bucket.keys, 0);
  if (keys === 0) return ['none met'];
  return [`${count(keys)}: gramme ls ${told[0].bucket} --conflicts`, link({ bucket: told[0].bucket, conflicts: true })];
}

/** Returns names and values for the whole cluster, and where in the page there is more. Only the nodes that answered count. */
export function figures(overview) {
  const nodes = overview.nodes.filter((node) => node.says);
  const waits = new Set(nodes.flatMap((node) => at(node, 'says.store.reclaim_blocked_by') || []));
  const tombstones = count(sum(nodes, 'says.store.tombstones'));
  const hints = sum(nodes, 'says.node.hints');
  const missing = sum(nodes, 'says.audits.missing');
  const different = sum(nodes, 'says.audits.different');
  const refilling = nodes.reduce((total, node) => total + (at(node, 'says.refilling') || []).length, 0);
  return [
    ['Hints pending', hints > 0 ? `${count(hints)}, the oldest for ${span(most(nodes, 'says.node.hint_oldest_ms'))}` : 'none'],
    ['Oldest verified audit', audited(nodes)],
    ['Audits', missing + different > 0
      ? `${count(missing)} not yet done, ${count(different)} left a difference`
      : 'all copies found the same'],
    ['Writes not yet seen everywhere', count(nodes.reduce((total, node) => total + (unseen(node) || 0), 0))],
    ['Partitions being refilled', count(refilling)],
    ['Tombstones', waits.size > 0 ? `${tombstones}, waiting for ${[...waits].join(', ')}` : tombstones],
    ['Keys with several values', ...conflicts(nodes)],
    ['Reads that found several values', count(sum(nodes, 'says.conflicts.shown'))],
    ['Writes that met another write', count(sum(nodes, 'says.conflicts.joined'))],
    ['Values that audits found missing', count(sum(nodes, 'says.conflicts.audits'))],
    ...loadFigures(load(overview)),
  ];
}

function loadFigures({ total, hottest, shares }) {
  const words = hottest && total > 0
    ? `${hottest.partition}, with ${percent(hottest.requests / total)} of requests, at ${hottest.homes.join(', ')}`
    : 'none in the last minute or two';
  const out = [...shares.values()].filter((share) => share.isOut).length;
  return [
    ['Hottest partition', words],
    ['Over 15 % from their share of the load', `${count(out)} of ${count(shares.size)} nodes`],
  ];
}
