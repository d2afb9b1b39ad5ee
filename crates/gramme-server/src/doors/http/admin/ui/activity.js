// Shows who or what has the most requests in the whole cluster, and the slowest requests.

import { keyOf, name } from './address.js';
import { bytes, count, micros, percent, rate, span } from './model.js';
import { named, styled } from './plain.js';
import * as session from './session.js';
import * as user from './user.js';
import { byId, made, write } from './write.js';

/**
 * @typedef {{ bucket: string, key?: string, key_base64?: string }} KeyName
 * @typedef {{ user?: string, client?: string, client_name?: string }} Sender
 * @typedef {{ requests: number, errors: number, received_bytes: number, sent_bytes: number, time_us: number }} Figures
 * @typedef {{ window_ms: number, rows: (KeyName & Sender & Figures)[], total: Figures, missing: string[] }} Top
 * @typedef {Sender & { time: string, took_us: number, words: string[], node: string, waits: Record<string, number> }} SlowRequest
 */

const ROWS = 10;
/** Each answer asks every node. */
const EVERY_MS = 2000;
const [by, sort] = /** @type {HTMLSelectElement[]} */ (['top-by', 'top-sort'].map(byId));
const [topBody, topNote, slowPanel, slowBody] = /** @type {HTMLElement[]} */ (['top-rows', 'top-note', 'slow-panel', 'slow'].map(byId));
/** @type {Record<string, (figures: Figures) => number>} */
const MEASURES = {
  requests: (figures) => figures.requests,
  bytes: (figures) => figures.received_bytes + figures.sent_bytes,
  time: (figures) => figures.time_us,
};
let askedAt = -Infinity;
let slowestShown = '';

/** @param {string} text */
const number = (text) => styled('td', 'number', text);

/** @param {Sender} sender */
const client = (sender) => (sender.client_name ? `${sender.client} (${sender.client_name})` : sender.client);

/**
 * @param {KeyName & Sender} row
 * @returns {string}
 */
function subject(row) {
  if (row.client) return `${client(row)}, ${row.user}`;
  if (row.user) return row.user;
  return (row.key ?? row.key_base64) === undefined ? row.bucket : `${row.bucket}/${row.key ?? name(keyOf(row))}`;
}

async function showTop() {
  for (const option of by.options) option.disabled = ['user', 'client'].includes(option.value) && !user.may('admin');
  if (by.selectedOptions[0].disabled) by.value = 'bucket';
  const query = () => `by=${by.value}&sort=${sort.value}&limit=${ROWS}`;
  const asked = query();
  /** @type {Top | null} */
  const top = await session.ask(`v1/cluster/top?${asked}`).catch(() => null);
  if (asked !== query()) return;
  const measure = MEASURES[sort.value];
  const missing = top?.missing.length ? ` No answer from ${top.missing.join(', ')}.` : '';
  write(topNote, top ? `${count(top.total.requests)} requests in the last ${span(top.window_ms)}.${missing}` : 'The node has not answered.');
  topBody.replaceChildren(...(top?.rows.map((row) => made(
    'tr',
    styled('td', 'command', named(subject(row))),
    number(percent(Math.min(1, measure(row) / Math.max(1, measure(top.total))))),
    number(rate(row.requests * 1000 / Math.max(1000, top.window_ms))),
    number(count(row.errors)),
    number(bytes(row.received_bytes)),
    number(bytes(row.sent_bytes)),
    number(micros(row.time_us / Math.max(1, row.requests))),
  )) ?? []));
}

/**
 * Names the parts that have taken at least a tenth of a request's time, the largest first.
 * @param {SlowRequest} request
 */
const spentOn = ({ waits, took_us: took }) => Object.entries(waits)
  .filter(([, us]) => us > 0 && us >= took / 10)
  .toSorted(([, one], [, other]) => other - one)
  .map(([part, us]) => `${part.replace('_us', '')} ${Math.round(100 * us / took)} %`)
  .join(', ');

/** Only an administrator sees them, since they have keys and values. */
async function showSlowest() {
  const none = { requests: [] };
  /** @type {{ requests: SlowRequest[] }} */
  const { requests } = user.may('admin') ? await session.ask(`v1/cluster/slow?limit=${ROWS}`).catch(() => none) : none;
  slowPanel.hidden = requests.length === 0;
  if (slowestShown === JSON.stringify(requests)) return;
  slowestShown = JSON.stringify(requests);
  slowBody.replaceChildren(...requests.map((request) => made(
    'tr',
    number(micros(request.took_us)),
    made('td', spentOn(request)),
    made('td', new Date(request.time).toLocaleTimeString([], { hourCycle: 'h23' })),
    made('td', request.node),
    made('td', named(subject({ bucket: '', user: request.user, client: request.client, client_name: request.client_name }))),
    styled('td', 'command', named(request.words.join(' '))),
  )));
}

export async function showActivity() {
  if (performance.now() < askedAt + EVERY_MS) return;
  // A silent node delays the answers, and no further question starts meanwhile.
  askedAt = Infinity;
  await Promise.allSettled([showTop(), showSlowest()]);
  askedAt = performance.now();
}

for (const select of [by, sort]) select.addEventListener('change', showTop);
