// Shows a card for each region: the state of its link, its round trip, its lag, and the writes that wait.

import { showCards } from './cards.js';
import { count, micros, span } from './model.js';

/**
 * @typedef {object} Region
 * @property {string} name
 * @property {string} link
 * @property {string} state
 * @property {string} colour
 * @property {boolean} reachable
 * @property {number | null} nodes
 * @property {number | null} nodes_up
 * @property {number | null} round_trip_us
 * @property {number} lag_ms
 * @property {number} outgoing_writes
 * @property {number} incoming_writes
 * @property {number} waiting_tombstones
 */

/**
 * @param {Region} region
 * @returns {import('./cards.js').Card}
 */
function cardOf(region) {
  const figures = [['Nodes up', `${region.nodes_up ?? '?'} of ${region.nodes ?? '?'}`], ['Round trip', micros(region.round_trip_us)]];
  if (region.link === 'linked') {
    figures.push(
      ['Lag', region.lag_ms < 1000 ? `${region.lag_ms} ms` : span(region.lag_ms)],
      ['Waiting writes', `${count(region.outgoing_writes)} out, ${region.reachable ? count(region.incoming_writes) : '?'} in`],
    );
  }
  if (region.waiting_tombstones > 0) figures.push(['Waiting tombstones', count(region.waiting_tombstones)]);
  return { name: `Region ${region.name}`, state: region.state, colour: region.colour, figures };
}

/** @param {{ regions?: Region[] }} overview */
export function showRegions(overview) {
  showCards('regions', (overview.regions ?? []).map(cardOf));
}
