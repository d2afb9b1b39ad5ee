// Finds keys in conflict and mends them, as a person does.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, gramme, open, put, see, start } from './browser.mjs';

const JSON_TYPE = { 'content-type': 'application/json' };
let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

/** Writes two versions that know nothing of each other, the second one last. */
async function collide(key, first, second, headers = JSON_TYPE) {
  await put(0, 'carts', key, first, headers);
  await put(1, 'carts', key, second, headers);
  assert.equal((await ask(2, 'carts', key)).status, 409);
}

/** Writes two concurrent versions to a bucket of mode lww. Returns a context that has seen neither. */
async function collideInLww(key, loser, winner) {
  await put(0, 'default', key, 'first');
  const old = (await ask(0, 'default', key)).headers.get('gramme-context');
  await put(0, 'default', key, loser);
  await put(0, 'default', key, winner, { 'gramme-context': old });
  return old;
}

test('a person finds a conflict and merges it', async () => {
  gramme(0, 'put', 'carts', 'ann', '{"pen":1,"ink":12345678901234567890,"paper":true}', '--content-type', 'application/json');
  gramme(1, 'put', 'carts', 'ann', '{"pen":2,"cap":"red","paper":true}', '--content-type', 'application/json');
  gramme(0, 'put', 'carts', 'whole', 'one version');
  const { page, troubles } = await open(browser, '');
  await page.getByRole('link', { name: 'Data' }).click();
  await page.getByRole('link', { name: 'carts' }).click();
  await see(page, '#keys', 'whole');
  await page.getByLabel('Only keys in conflict').check();
  await page.waitForFunction(() => document.querySelectorAll('#keys li').length === 1 && !document.querySelector('#keys-note').textContent);
  await page.getByRole('link', { name: 'ann 2 versions' }).click();
  await see(page, '.version', 'Version 2');
  const marks = await page.locator('.version').first().locator('mark').allTextContents();
  assert.deepEqual(marks, ['2', 'red', 'not there'], 'what both versions have alike is not marked');

  await page.getByRole('button', { name: 'Merge' }).click();
  await page.getByRole('group', { name: 'pen' }).getByRole('button').nth(1).click();
  await page.getByRole('button', { name: 'Save as the only version' }).click();
  await see(page, '#entry-note', 'Saved');
  const merged = await ask(2, 'carts', 'ann');
  assert.equal(merged.status, 200);
  assert.equal((await merged.text()).replace(/\s/g, ''), '{"pen":1,"cap":"red","paper":true,"ink":12345678901234567890}');
  await see(page, '#keys-note', 'There are no keys in conflict.');
  assert.deepEqual(troubles, []);
});

test('keeping one version keeps its type, metadata and expiry', async () => {
  await put(0, 'carts', 'bob', 'pears', { 'content-type': 'text/x-pears', 'gramme-meta-by': 'J\u00f6rg', 'gramme-ttl': '3600' });
  await put(1, 'carts', 'bob', 'plums');
  const { page, troubles } = await open(browser, '#data/carts/bob');
  page.on('dialog', (dialog) => dialog.accept());
  await page.locator('.version', { hasText: 'pears' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'Kept');
  const kept = await ask(2, 'carts', 'bob');
  assert.equal(await kept.text(), 'pears');
  assert.equal(kept.headers.get('content-type'), 'text/x-pears');
  assert.equal(kept.headers.get('gramme-meta-by'), 'J\u00f6rg', 'each byte is the same, though they are no UTF-8');
  const left = Date.parse(kept.headers.get('gramme-expires')) - Date.now();
  assert.ok(left > 3500e3 && left < 3602e3, `it lives for ${left} ms more`);
  assert.deepEqual(troubles, []);
});

test('a version that comes while a person merges is not overwritten', async () => {
  await collide('eve', 'apples\npears', 'apples\nplums', { 'content-type': 'text/plain' });
  const { page } = await open(browser, '#data/carts/eve');
  await page.getByRole('button', { name: 'Merge' }).click();
  assert.equal(await page.locator('#merged').inputValue(), 'apples\nplums\npears');
  await page.locator('#merged').fill('my own list');
  await put(2, 'carts', 'eve', 'cherries');
  await see(page, '#entry-note', 'The key has changed meanwhile');
  await page.getByRole('button', { name: 'Save as the only version' }).click();
  await see(page, '#entry-note', 'Nothing was saved');
  await see(page, '.version', 'cherries');
  await page.getByRole('button', { name: 'Read again' }).click();
  await page.waitForFunction(() => document.querySelector('#entry-note').textContent === '');
  assert.equal((await (await ask(0, 'carts', 'eve')).json()).siblings.length, 3);
  assert.equal(await page.locator('#merged').inputValue(), 'my own list', 'the person keeps their text');
  await page.getByRole('button', { name: 'Save as the only version' }).click();
  await see(page, '#entry-note', 'Saved');
  assert.equal(await (await ask(1, 'carts', 'eve')).text(), 'my own list');
});

test('the page says what each home has, and how the answer came to be', async () => {
  await collide('why', '{"a":1}', '{"a":2}');
  const { page } = await open(browser, '#data/carts/why');
  await see(page, '#why', 'Why this answer');
  const rows = await page.locator('#why tbody tr').allTextContents();
  assert.equal(rows.length, 3);
  assert.equal(rows.filter((row) => / ms$/.test(row)).length, await page.locator('.steps li', { hasText: 'holds' }).count());
  assert.ok(rows.every((row) => / home●●/.test(row)), rows.join('\n'));
});

test('the cluster part leads to the keys in conflict', async () => {
  await collide('counted', 'one', 'two');
  const { page } = await open(browser, '');
  await page.locator('#figures a', { hasText: 'gramme ls carts --conflicts' }).click();
  await see(page, '#keys', 'counted');
  assert.ok(await page.getByLabel('Only keys in conflict').isChecked());
});

test('a version that has lost in a bucket of mode lww can be brought back', async () => {
  const old = await collideInLww('last', 'second', 'third');
  const { page } = await open(browser, '#data/default/last');
  await see(page, '#entry-body', 'Readers get version 1');
  assert.equal(await page.locator('.version .value').first().textContent(), 'third');
  page.on('dialog', (dialog) => dialog.accept());
  await page.locator('.version', { hasText: 'second' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'Kept');
  assert.equal(await (await ask(1, 'default', 'last')).text(), 'second');

  await ask(0, 'default', 'last', { method: 'DELETE', headers: { 'gramme-context': old } });
  await see(page, '#entry-body', 'Readers get no value');
  await page.getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'Kept');
  assert.equal(await (await ask(1, 'default', 'last')).text(), 'second');
});

test('of two versions from the same millisecond, the one that readers get is shown first and edited', async () => {
  await collideInLww('tied', 'loser', 'winner');
  const { page } = await open(browser, '#data');
  await page.route(({ pathname, search }) => pathname === '/v1/kv/default' && search === '?key=tied', async (route) => {
    if (route.request().headers().prefer) return route.continue();
    const response = await route.fetch();
    const json = await response.json();
    json.siblings.forEach((sibling) => { sibling.time = json.siblings[0].time; });
    return route.fulfill({ response, json });
  });
  await page.evaluate(() => { window.location.hash = '#data/default/tied'; });
  await see(page, '#entry-body', 'Readers get version 1');
  assert.deepEqual(await page.locator('.version .value').allTextContents(), ['winner', 'loser']);
  await page.getByRole('button', { name: 'Edit', exact: true }).click();
  assert.equal(await page.locator('#merged').inputValue(), 'winner');
});

test('a delete beside a version is told', async () => {
  await put(0, 'carts', 'both', 'first');
  const old = (await ask(0, 'carts', 'both')).headers.get('gramme-context');
  await put(0, 'carts', 'both', 'second', { 'gramme-context': old });
  const { status } = await ask(1, 'carts', 'both', { method: 'DELETE', headers: { 'gramme-context': old } });
  assert.equal(status, 204);
  const { page } = await open(browser, '#data/carts/both');
  await see(page, '.version', 'second');
  await see(page, '#entry-body', 'Somebody deleted an earlier version');
  await ask(0, 'carts', 'both', { method: 'DELETE' });
  await page.getByRole('button', { name: 'Read again' }).click();
  await see(page, '#entry-body', 'it was deleted or has expired');
});

test('an address leads to a key, and back leads to where one was', async () => {
  await collide('a/../b?c#d', 'one', 'two');
  const { page } = await open(browser, '#data/carts');
  await page.locator('#keys a', { hasText: 'a/../b?c#d' }).click();
  await see(page, '#entry-title', 'a/../b?c#d');
  await see(page, '.version', 'one');
  const shared = new URL(page.url()).hash;
  await page.goBack();
  await page.locator('#entry').waitFor({ state: 'hidden' });
  assert.equal(await page.evaluate(() => document.activeElement.textContent), 'a/../b?c#d2 versions', 'the focus is where it was');
  const other = await open(browser, shared);
  await see(other.page, '.version', 'two');
});

test('many keys come page by page', async () => {
  const names = Array.from({ length: 120 }, (_, at) => `user-${at}`);
  await Promise.all(names.map((name, at) => put(at % 3, 'many', name, 'x')));
  const { page } = await open(browser, '#data/many?prefix=user-');
  const seen = [];
  for (const count of [50, 50, 20]) {
    await page.waitForFunction((wanted) => document.querySelectorAll('#keys li').length === wanted && document.querySelector('#pages').children.length > 0, count);
    seen.push(...await page.locator('#keys a').allTextContents());
    if (count === 50) {
      await page.getByRole('link', { name: 'Next page' }).click();
      await page.waitForFunction((last) => ![...document.querySelectorAll('#keys a')].some((key) => key.textContent === last), seen.at(-1));
    }
  }
  assert.deepEqual(seen.sort(), names.sort());
  assert.equal(await page.getByRole('link', { name: 'Next page' }).count(), 0);
});

test('the keyboard is enough', async () => {
  await collide('keyboard', '{"a":1}', '{"a":2}');
  const { page } = await open(browser, '#data/carts?prefix=keyboard');
  await see(page, '#keys', 'keyboard');
  /** Presses Tab until something with these words has the focus. */
  const reach = async (words) => {
    for (let presses = 0; presses < 60; presses += 1) {
      await page.keyboard.press('Tab');
      const text = await page.evaluate(() => document.activeElement.textContent + document.activeElement.id);
      if (text.includes(words) && !text.includes('\n')) return;
    }
    assert.fail(`Tab does not lead to ${words}`);
  };
  await reach('keyboard2 versions');
  await page.keyboard.press('Enter');
  await see(page, '.version', 'Version 2');
  await reach('Merge');
  await page.keyboard.press('Enter');
  await reach('Save as the only version');
  await page.keyboard.press('Enter');
  await see(page, '#entry-note', 'Saved');
  assert.equal((await ask(0, 'carts', 'keyboard')).status, 200);
});

for (const colorScheme of ['light', 'dark']) {
  test(`nothing is cut off on a phone, ${colorScheme}`, async () => {
    const long = 'x'.repeat(300);
    await put(0, 'phone', long, `{"${long}":"${long}","b":1}`, JSON_TYPE);
    await put(1, 'phone', long, '{"b":2}', JSON_TYPE);
    const { page } = await open(browser, '#data/phone', { viewport: { width: 360, height: 640 }, colorScheme });
    const fits = () => page.evaluate(() => document.documentElement.scrollWidth <= window.innerWidth);
    await see(page, '#keys', long);
    assert.ok(await fits(), 'the list');
    await page.locator('#keys a').click();
    await see(page, '#why', 'Why this answer');
    await page.getByRole('button', { name: 'Merge' }).click();
    assert.ok(await fits(), 'the versions and the editor');
    for (const form of await page.locator('#form option').allTextContents()) {
      await page.locator('#form').selectOption(form);
      assert.ok(await fits(), form);
    }
    const [text, back] = await page.evaluate(() => [getComputedStyle(document.body).color, getComputedStyle(document.body).backgroundColor]);
    const light = (colour) => colour.match(/\d+/g).slice(0, 3).reduce((sum, part) => sum + Number(part), 0);
    assert.equal(light(back) > light(text), colorScheme === 'light');
  });
}
