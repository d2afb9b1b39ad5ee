// Takes a key through its whole life as a new user would, with nothing but the page.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, create, open, press, put, redis, see, start } from './browser.mjs';

let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

const stored = async (bucket, key) => (await ask(2, bucket, key)).text();

test('a key is created, edited, merged after a conflict, and deleted', async () => {
  const { page, troubles } = await open(browser, '#data');
  page.on('dialog', (dialog) => dialog.accept());
  await create(page, 'carts', 'u/42', '{"items":[]}');
  await see(page, '#entry-title', 'u/42');
  await see(page, '#keys li', /string12 Bin [12] h/);
  await page.getByRole('link', { name: 'All buckets' }).click();
  await see(page, '#keys li', 'carts1 key16 B');
  await page.goBack();

  await press(page, 'Edit');
  await page.locator('#merged').fill('{"items":["ink"]}');
  await press(page, 'Save');
  await see(page, '#entry-note', 'Saved.');
  const edited = await ask(2, 'carts', 'u/42');
  assert.deepEqual([await edited.text(), edited.headers.get('content-type')], ['{"items":["ink"]}', 'application/json']);
  assert.ok(edited.headers.has('gramme-expires'), 'an edit keeps the expiry');

  await press(page, 'Edit');
  await page.locator('#merged').fill('{"items":["pen"]}');
  await press(page, 'Save as another version');
  await see(page, '#keys li', '2 versions');
  assert.equal((await ask(2, 'carts', 'u/42')).status, 409);
  await see(page, '#entry-summary', '2 versions');
  const tops = await page.locator('.version').evaluateAll((all) => all.map((version) => version.getBoundingClientRect().top));
  assert.equal(tops[0], tops[1], 'the versions are side by side');
  await press(page, 'Merge');
  await see(page, '.choice [aria-pressed="true"]', 'combined: ["pen","ink"]');
  await see(page, '.choice', 'version 2: ["ink"]');
  await press(page, 'Save as the only version');
  await see(page, '#entry-note', 'the only version');
  assert.deepEqual(JSON.parse(await stored('carts', 'u/42')), { items: ['pen', 'ink'] });

  await press(page, 'Delete');
  await see(page, '#entry-note', 'Deleted.');
  await see(page, '#keys-note', 'There are no keys.');
  assert.equal((await ask(2, 'carts', 'u/42')).status, 404);

  await press(page, 'Write a value');
  await page.locator('#merged').fill('back');
  await press(page, 'Save');
  await see(page, '#entry-note', 'Saved.');
  assert.deepEqual([await stored('carts', 'u/42'), troubles], ['back', []]);
});

test('a value that has expired during an edit is saved only with a new expiry', async () => {
  await put(0, 'default', 'session', '"ada"', { 'content-type': 'application/json', 'gramme-ttl': '3600' });
  const { page, troubles } = await open(browser, '#data/default/session');
  await press(page, 'Edit');
  await page.locator('#merged').fill('"bob"');
  // An hour passes, for the page and for the key.
  await page.clock.setFixedTime(Date.now() + 3700e3);
  redis('del', 'session');
  await press(page, 'Save');
  await see(page, '#entry-note[data-kind="failure"]', 'Nothing was saved, because the value has expired meanwhile. Give it a new expiry');
  assert.equal(redis('exists', 'session'), '0');
  const [editor, note] = await Promise.all(['#merge', '#entry-note'].map((part) => page.locator(part).boundingBox()));
  assert.ok(note.y >= editor.y + editor.height, 'the note covers nothing');

  await page.locator('#ttl').fill('600');
  await press(page, 'Save');
  await see(page, '#entry-note[data-kind="success"]', 'Saved.');
  const saved = await ask(2, 'default', 'session');
  assert.deepEqual([await saved.text(), saved.headers.get('content-type'), troubles], ['"bob"', 'application/json', []]);
  assert.ok(saved.headers.has('gramme-expires'));
});
