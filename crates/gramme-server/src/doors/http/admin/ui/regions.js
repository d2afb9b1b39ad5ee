// Shows a card for each region: the state of its link, its round trip, its lag, and the writes that wait.

import { count, micros, span } from './model.js';
import { byId, fit, made, write } from './write.js';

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
/** @typedef {{ name: string, state: string, colour: string, figures: string[][] }} Card */

/**
 * @param {Region} region
 * @returns {Card}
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
  return { name: region.name, state: region.state, colour: region.colour, figures };
}

/** @returns {HTMLElement} */
function emptyCard() {
  const [badge, figures] = [made('span'), made('dl')];
  const card = made('li', made('h2', made('span'), badge), figures);
  badge.className = 'badge';
  figures.className = 'figures';
  card.className = 'panel';
  return card;
}

/** @param {{ regions?: Region[] }} overview */
export function showRegions(overview) {
  const cards = (overview.regions ?? []).map(cardOf);
  const strip = /** @type {HTMLElement} */ (byId('regions'));
  strip.hidden = cards.length === 0;
  fit(strip, cards.length, emptyCard);
  cards.forEach(({ name, state, colour, figures }, i) => {
    const [heading, list] = strip.children[i].children;
    const [title, badge] = heading.children;
    write(title, `Region ${name}`);
    write(badge, state);
    badge.setAttribute('data-colour', colour);
    fit(list, figures.length, () => made('div', made('dt'), made('dd')));
    figures.forEach((texts, row) => texts.forEach((text, column) => write(list.children[row].children[column], text)));
  });
}
