// Shows one table of all strict buckets, with those that need attention first.

import { bytes, count } from './model.js';
import { byId, fit, made, write } from './write.js';

/**
 * @typedef {object} StrictBucket
 * @property {string} bucket
 * @property {string} state
 * @property {string} colour
 * @property {number | null} percent
 * @property {string | null} leader
 * @property {number | null} keys
 * @property {number | null} bytes
 * @property {{ name: string, role: string, lag: number | null }[]} replicas
 * @property {string | null} region
 * @property {{ name: string, lag: number | null }[]} regions
 */

const URGENCY = ['red', 'yellow', 'green'];
const CLASSES = ['', 'badge', '', 'number', 'number', 'number', 'number', 'quiet'];

/**
 * @param {StrictBucket} strict
 * @returns {string[]}
 */
function cellsOf({ bucket, state, percent, leader, keys, bytes: size, replicas, region, regions }) {
  const voters = replicas.filter(({ role }) => role === 'leader' || role === 'voter');
  const others = replicas.filter((replica) => !voters.includes(replica) && !(region && replica.role === 'learner'));
  const notes = [
    ...(region ? [`runs in ${region}`] : []),
    ...others.map(({ name, role }) => `${name}: ${role}`),
    ...regions.map(({ name, lag }) => `region ${name}: ${lag === null ? 'unreachable' : `${count(lag)} behind`}`),
  ];
  return [
    bucket,
    percent === null ? state : `${state} ${percent}%`,
    leader ?? '–',
    region ? '–' : `${voters.length} of ${replicas.length}`,
    count(Math.max(0, ...replicas.map(({ lag }) => lag ?? 0))),
    keys === null ? '?' : count(keys),
    size === null ? '?' : bytes(size),
    notes.join(', '),
  ];
}

/** @returns {HTMLElement} */
function emptyRow() {
  const [heading, ...cells] = CLASSES.map((className, column) => Object.assign(made(column === 0 ? 'th' : 'td'), { className }));
  heading.setAttribute('scope', 'row');
  return made('tr', heading, ...cells);
}

/** @param {{ strict?: StrictBucket[] }} overview */
export function showStrictBuckets(overview) {
  const buckets = [...(overview.strict ?? [])].sort((a, b) => URGENCY.indexOf(a.colour) - URGENCY.indexOf(b.colour));
  const [panel, body] = /** @type {HTMLElement[]} */ ([byId('strict-panel'), byId('strict')]);
  panel.hidden = buckets.length === 0;
  const leaders = buckets.flatMap(({ leader }) => leader ?? []);
  const shares = [...new Set(leaders)].sort().map((name) => `${name} leads ${leaders.filter((leader) => leader === name).length}`);
  write(byId('strict-leaders'), [`${buckets.length} in all`, ...shares].join(', '));
  fit(body, buckets.length, emptyRow);
  buckets.forEach((strict, row) => {
    const cells = body.children[row].children;
    cellsOf(strict).forEach((text, column) => write(cells[column], text));
    cells[1].setAttribute('data-colour', strict.colour);
  });
}
