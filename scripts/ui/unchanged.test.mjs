// Edits values on the page, and checks that all else about them stays exactly as it was.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, open, press, put, redis, see, start } from './browser.mjs';

const [AT, LATER] = ['4102444800123', '4102444899987'];
let browser;
let page;
let troubles;
before(async () => {
  browser = await start();
  ({ page, troubles } = await open(browser, '#data', { viewport: { width: 360, height: 640 } }));
  page.on('dialog', (dialog) => dialog.accept());
});
after(async () => {
  await browser.close();
  assert.deepEqual(troubles, []);
});

async function turnTo(bucket, key) {
  await page.evaluate((hash) => { window.location.hash = hash; }, `#data/${bucket}/${key}`);
  await see(page, '#entry-title', key);
}

/** Edits the open value or its first element, and waits until the page has read it again. */
async function edit(inputs, verb = 'Save') {
  await page.getByRole('button', { name: 'Edit', exact: true }).first().click();
  for (const [name, text] of Object.entries(inputs)) await page.locator('#entry').getByRole('textbox', { name, exact: true }).fill(text);
  await press(page, verb);
  await page.locator('#entry-note[data-kind="success"]').waitFor();
  await page.locator('#entry .editor').waitFor({ state: 'detached' });
}

/** Returns what each version of a key has besides its value. */
async function attributes(bucket, key) {
  const { siblings } = await (await ask(2, bucket, key, { headers: { 'gramme-exact': '1' } })).json();
  return siblings.map((one) => [one.expires, one.content_type, one.content_type_base64, one.meta, one.meta_base64]);
}

test('a string keeps its expiry to the millisecond, and gets no content type', async () => {
  redis('set', 'session', 'a\r\nb', 'pxat', AT);
  await turnTo('default', 'session');
  await edit({});
  await edit({ 'The new value': 'a\nc' });
  assert.deepEqual([redis('pexpiretime', 'session'), redis('get', 'session')], [AT, 'a\r\nc']);
  assert.equal((await attributes('default', 'session'))[0][1], '');
});

test('versions keep types and metadata that no header or text can hold', async () => {
  const meta = [['note', ' spaced '], ['raw', '\xff'], ['raw', 'twice']].map((pair) => pair.map(btoa));
  const value = { text: 'one', content_type_base64: btoa('text/x-\xfe'), meta_base64: meta, expires: new Date(Number(AT)).toISOString() };
  await put(0, 'carts', 'odd', JSON.stringify(value), { 'gramme-exact': '1' });
  const [stored] = await attributes('carts', 'odd');
  await turnTo('carts', 'odd');
  await edit({ 'The new value': 'two' });
  await edit({ 'The new value': 'three' }, 'Save as another version');
  assert.deepEqual(await attributes('carts', 'odd'), [stored, stored]);
  await press(page.locator('.version', { hasText: 'two' }), 'Keep this one');
  await see(page, '#entry-note', 'Kept');
  assert.deepEqual(await attributes('carts', 'odd'), [stored]);
});

test('a field shows its TTL, and keeps it and its bytes', async () => {
  redis('eval', `redis.call('hsetex', KEYS[1], 'pxat', ${AT}, 'fields', 1, 'code', '\\255\\0')`, '1', 'codes');
  redis('pexpireat', 'codes', LATER);
  await turnTo('default', 'codes');
  await see(page, '.collection tbody', /expires .*2(099|100)/);
  await edit({});
  await edit({ Field: 'pin' });
  assert.deepEqual([redis('hpexpiretime', 'codes', 'fields', '1', 'pin'), redis('pexpiretime', 'codes')], [AT, LATER]);
  assert.equal(redis('--no-raw', 'hget', 'codes', 'pin'), '"\\xff\\x00"');
});

test('a member keeps its score, which a phone shows in one line', async () => {
  redis('zadd', 'board', '0.30000000000000004', 'a-member-with-a-long-name-that-wants-all-the-room');
  await turnTo('default', 'board');
  const lines = await page.locator('.zset td.value').evaluate((cell) => {
    const range = document.createRange();
    range.selectNodeContents(cell);
    return range.getClientRects().length;
  });
  assert.equal(lines, 1);
  await edit({ Member: 'ann' });
  assert.equal(redis('zscore', 'board', 'ann'), '0.30000000000000004');
});

test('an entry that is saved without a change keeps its ID', async () => {
  redis('xadd', 'log', '1-1', 'a', '1');
  await turnTo('default', 'log');
  await press(page, 'Edit');
  await press(page, 'Save');
  await page.locator('#entry .editor').waitFor({ state: 'detached' });
  assert.equal(redis('xrange', 'log', '-', '+'), '1-1\na\n1');
});
