// Shows a card for each strict bucket: its state, its size, and the role and lag of each replica.

import { showCards } from './cards.js';
import { bytes, count } from './model.js';

/**
 * @typedef {object} StrictBucket
 * @property {string} bucket
 * @property {string} state
 * @property {string} colour
 * @property {number | null} percent
 * @property {number | null} keys
 * @property {number | null} bytes
 * @property {{ name: string, role: string, lag: number | null }[]} replicas
 * @property {string | null} region
 * @property {{ name: string, lag: number | null }[]} regions
 */

/**
 * @param {StrictBucket} strict
 * @returns {import('./cards.js').Card}
 */
function cardOf({ bucket, state, colour, percent, keys, bytes: size, replicas, region, regions }) {
  const roles = replicas.map(({ name, role, lag }) => [name, lag ? `${role}, ${count(lag)} behind` : role]);
  const lags = regions.map(({ name, lag }) => [`Region ${name}`, lag === null ? 'unreachable' : `${count(lag)} behind`]);
  const sizes = [['Keys', keys === null ? '?' : count(keys)], ['Size', size === null ? '?' : bytes(size)]];
  const figures = [...sizes, ...(region ? [['Runs in', region]] : []), ...roles, ...lags];
  return { name: `Strict bucket ${bucket}`, state: percent === null ? state : `${state} ${percent}%`, colour, figures };
}

/** @param {{ strict?: StrictBucket[] }} overview */
export function showStrictBuckets(overview) {
  showCards('strict', (overview.strict ?? []).map(cardOf));
}
