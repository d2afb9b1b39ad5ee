// Shows the change feeds that are being read, with the slowest consumers first.

import { count } from './model.js';
import { byId, fit, made, write } from './write.js';

/** @typedef {{ bucket: string, consumers: number, lag_ms: number, resets: number }} Feed */

/** @returns {HTMLElement} */
function emptyRow() {
  const heading = made('th');
  heading.setAttribute('scope', 'row');
  return made('tr', heading, ...['', 'number', 'number', 'number'].map((className) => Object.assign(made('td'), { className })));
}

/** @param {{ nodes: { name: string, says?: { feeds?: Feed[] } | null }[] }} overview */
export function showFeeds(overview) {
  const feeds = overview.nodes
    .flatMap(({ name, says }) => (says?.feeds ?? []).map((feed) => ({ ...feed, node: name })))
    .filter(({ consumers }) => consumers > 0)
    .sort((a, b) => b.lag_ms - a.lag_ms);
  const [panel, body] = /** @type {HTMLElement[]} */ ([byId('feeds-panel'), byId('feeds')]);
  panel.hidden = feeds.length === 0;
  fit(body, feeds.length, emptyRow);
  feeds.forEach(({ bucket, node, consumers, lag_ms: lagMs, resets }, row) => {
    const texts = [bucket, node, count(consumers), `${count(Math.ceil(lagMs / 1000))} s`, count(resets)];
    texts.forEach((text, column) => write(body.children[row].children[column], text));
  });
}
