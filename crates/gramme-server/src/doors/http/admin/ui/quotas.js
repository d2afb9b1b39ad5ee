// Shows what the buckets with quotas use.

import { bytes, count } from './model.js';
import { byId, fit, made, write } from './write.js';

/**
 * @typedef {{ bucket: string, keys: number, keys_max: number, bytes: number, bytes_max: number, refuses_keys: boolean,
 *   refuses_bytes: boolean }} Quota
 */

/** @returns {HTMLElement} */
function emptyRow() {
  const heading = made('th');
  heading.setAttribute('scope', 'row');
  return made('tr', heading, ...['number', 'number', ''].map((className) => Object.assign(made('td'), { className })));
}

/**
 * @param {(number: number) => string} format
 * @param {number} used
 * @param {number} max
 */
const usage = (format, used, max) => (max > 0 ? `${format(used)} of ${format(max)}` : format(used));

/** @param {{ asked?: { quotas?: Quota[] } }} overview */
export function showQuotas(overview) {
  const quotas = overview.asked?.quotas ?? [];
  const [panel, body] = /** @type {HTMLElement[]} */ ([byId('quotas-panel'), byId('quotas')]);
  panel.hidden = quotas.length === 0;
  fit(body, quotas.length, emptyRow);
  quotas.forEach((quota, row) => {
    const refused = [quota.refuses_keys && 'new keys', quota.refuses_bytes && 'more data'].filter(Boolean).join(', ');
    const texts = [quota.bucket, usage(count, quota.keys, quota.keys_max), usage(bytes, quota.bytes, quota.bytes_max), refused || '–'];
    texts.forEach((text, column) => write(body.children[row].children[column], text));
  });
}
