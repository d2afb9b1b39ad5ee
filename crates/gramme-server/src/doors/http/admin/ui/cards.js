// Shows a strip of cards, each with a title, a badge and a few figures.

import { byId, fit, made, write } from './write.js';

/** @typedef {{ name: string, state: string, colour: string, figures: string[][] }} Card */

/** @returns {HTMLElement} */
function emptyCard() {
  const [badge, figures] = [made('span'), made('dl')];
  const card = made('li', made('h2', made('span'), badge), figures);
  badge.className = 'badge';
  figures.className = 'figures';
  card.className = 'panel';
  return card;
}

/**
 * @param {string} id
 * @param {Card[]} cards
 */
export function showCards(id, cards) {
  const strip = /** @type {HTMLElement} */ (byId(id));
  strip.hidden = cards.length === 0;
  fit(strip, cards.length, emptyCard);
  cards.forEach(({ name, state, colour, figures }, i) => {
    const [heading, list] = strip.children[i].children;
    const [title, badge] = heading.children;
    write(title, name);
    write(badge, state);
    badge.setAttribute('data-colour', colour);
    fit(list, figures.length, () => made('div', made('dt'), made('dd')));
    figures.forEach((texts, row) => texts.forEach((text, column) => write(list.children[row].children[column], text)));
  });
}
