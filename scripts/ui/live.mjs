// Looks whether the page shows what has happened before it was opened, and what happens while it is open.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, open, put, see, start } from './browser.mjs';

let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

test('the chart has the requests that another node served before the page was opened', async () => {
  await put(1, 'past', 'k', 'v');
  const { page, troubles } = await open(browser, '');
  await see(page, '#freshness', 'as of');
  const lines = await page.locator('#latency path.line-0').evaluateAll((all) => all.map((line) => line.getAttribute('d')));
  assert.deepEqual(lines.map((line) => line.startsWith('M')), [false, true], 'there was a put, and no get');
  assert.deepEqual(troubles, []);
});

test('an open key shows its whole life, and the focus stays', async () => {
  const { page, troubles } = await open(browser, '#data/flags/sale');
  await see(page, '#entry-body', 'never written');
  await put(1, 'flags', 'sale', 'ten percent');
  await see(page, '.version', 'ten percent');
  await page.locator('#form').focus();
  await put(2, 'flags', 'sale', 'half price');
  await see(page, '#entry-body', '2 versions');
  assert.equal(await page.evaluate(() => document.activeElement.id), 'form');
  await ask(1, 'flags', 'sale', { method: 'DELETE' });
  await see(page, '#entry-body', 'it was deleted');
  assert.deepEqual(troubles, []);
});

test('a hash is named as one, and its fields change', async () => {
  await ask(0, 'default', 'cart', { method: 'PATCH', body: '{"pen":"1"}' });
  const { page } = await open(browser, '#data/default/cart');
  await see(page, '.facts', 'hash');
  await ask(1, 'default', 'cart', { method: 'PATCH', body: '{"ink":"2"}' });
  await see(page, '.collection tbody', 'ink');
});

test('the page says when it is not live, and catches up', async () => {
  await put(0, 'default', 'away', 'before');
  const { page } = await open(browser, '#data');
  const isKey = ({ pathname }) => pathname.startsWith('/v1/kv/');
  await page.route(isKey, (route) => (route.request().headers()['if-none-match'] ? route.abort() : route.continue()));
  await page.evaluate(() => { window.location.hash = '#data/default/away'; });
  await see(page, '#entry-live', 'Not live.');
  await put(1, 'default', 'away', 'meanwhile');
  await page.unroute(isKey);
  await see(page, '.version', 'meanwhile');
  await see(page, '#entry-live', 'Live:');
});

test('a key that is closed takes no connection', async () => {
  const { page } = await open(browser, '#data');
  const waits = page.waitForRequest((request) => 'prefer' in request.headers());
  await page.evaluate(() => { window.location.hash = '#data/flags/quiet'; });
  const waiting = await waits;
  // Chromium also reports the end of a streamed listing as a failure.
  const ends = page.waitForEvent('requestfailed', (request) => request.url().includes('key='));
  await page.locator('#to-cluster').click();
  assert.equal(await ends, waiting);
});
