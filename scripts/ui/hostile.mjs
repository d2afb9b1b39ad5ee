// Stores names and values that would do harm as markup or scripts, and looks whether the page shows them as text. The browser is
// told to ignore the page's policy, which would hide a mistake of the page.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { open, put, see, start } from './browser.mjs';
import { TEXTS, VALUES } from './cases.mjs';

let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

const ALONE = { bypassCSP: true };
const coded = (text) => Array.from(Buffer.from(text), (byte) => `%${byte.toString(16).padStart(2, '0')}`).join('');
const asBytes = (text) => Buffer.from(text).toString('latin1');

/** Returns what is in the document that the page does not make itself. */
const foreign = (page) => page.evaluate(() => {
  const ours = new Set(('html head meta title link script body a header h1 h2 h3 p nav form label code input button main span section ol ul li div table '
    + 'thead tbody tr th td progress b i em dl dt dd svg g path line text circle rect datalist option select noscript bdi time article pre mark img textarea strong').split(' '));
  return [...document.querySelectorAll('*')].flatMap((element) => {
    const name = element.localName;
    const attributes = [...element.attributes].filter((one) => /^on|^style$|^srcdoc$/.test(one.name)).map((one) => `${name} with ${one.name}`);
    const leads = name === 'a' && !element.getAttribute('href').startsWith('#') ? [`a link to ${element.getAttribute('href')}`] : [];
    const loads = name === 'script' && element.getAttribute('src') !== 'ui/main.js' ? ['another script'] : [];
    const isConsole = element.matches('main > #console, main > #console > summary:first-child');
    return [...ours.has(name) || isConsole ? [] : [name], ...attributes, ...leads, ...loads];
  });
});

/** Opens another key in the page, and waits until its value is there. */
async function turnTo(page, bucket, key) {
  await page.evaluate((hash) => { window.location.hash = hash; }, `#data/${bucket}/${coded(key)}`);
  await page.waitForFunction((text) => document.querySelector('#entry-title').textContent === text && document.querySelector('#why h3'), key);
}

test(`${TEXTS.length} hostile texts are text as key, value, metadata and field`, async () => {
  assert.ok(TEXTS.length >= 100 && new Set(TEXTS).size === TEXTS.length);
  const { page, troubles } = await open(browser, '#data', ALONE);
  for (const text of TEXTS) {
    const meta = /[\0\r\n\x1b\x7f]/.test(text) ? '' : text.trim();
    await put(0, 'hostile', text, text, { 'content-type': 'text/plain', 'gramme-meta-note': asBytes(meta) });
    await put(1, 'fields', text, JSON.stringify({ [text]: text }), { 'content-type': 'application/json' });
    await turnTo(page, 'hostile', text);
    await page.locator('#form').selectOption('text');
    assert.equal(await page.locator('pre.value').evaluate((element) => element.textContent), text);
    assert.equal(await page.locator('.facts div').last().locator('dd').evaluate((element) => element.textContent), meta);
    await turnTo(page, 'fields', text);
    const cells = await page.locator('.version tbody tr > *').evaluateAll((all) => all.map((cell) => cell.textContent));
    assert.deepEqual(cells, [text, text]);
    assert.deepEqual([await foreign(page), troubles], [[], []], `after ${JSON.stringify(text)}`);
  }
});

test('the list has each of them as text, and each leads to its key', async () => {
  const { page, troubles } = await open(browser, '#data/hostile', ALONE);
  const seen = [];
  for (;;) {
    await page.waitForFunction(() => document.querySelector('#pages').children.length > 0);
    seen.push(...await page.locator('#keys .named').evaluateAll((all) => all.map((element) => element.textContent)));
    assert.deepEqual(await foreign(page), []);
    const next = page.getByRole('link', { name: 'Next page' });
    if (await next.count() === 0) break;
    await next.click();
  }
  assert.deepEqual(seen.sort(), [...TEXTS].sort());
  assert.deepEqual(troubles, []);
});

test('versions and the editor have them as text', async () => {
  const { page, troubles } = await open(browser, '#data', ALONE);
  page.on('dialog', (dialog) => dialog.accept());
  for (const text of TEXTS.filter((_, at) => at % 5 === 0)) {
    const all = [{ [text]: text, same: 1 }, { [text]: `${text}2`, same: 1 }];
    await put(0, 'versions', text, JSON.stringify(all[0]));
    await put(1, 'versions', text, JSON.stringify(all[1]));
    await turnTo(page, 'versions', text);
    await page.getByRole('button', { name: 'Merge' }).click();
    assert.deepEqual(JSON.parse(await page.locator('#merged').inputValue()), all[1]);
    await page.locator('.choice button').last().click();
    assert.deepEqual(JSON.parse(await page.locator('#merged').inputValue()), all[0]);
    assert.deepEqual([await foreign(page), troubles], [[], []], `after ${JSON.stringify(text)}`);
  }
});

test('pictures, pages, binary and huge values run nothing, and are shown in every form', async () => {
  const { page, troubles } = await open(browser, '#data', ALONE);
  for (const [name, value, type, form] of VALUES) {
    await put(0, 'values', name, value, { 'content-type': type });
    await turnTo(page, 'values', name);
    assert.equal(await page.locator('#form').inputValue(), form, name);
    for (const other of await page.locator('#form option').evaluateAll((all) => all.map((option) => option.value))) {
      await page.locator('#form').selectOption(other);
      assert.ok(await page.locator('#versions').evaluate((element) => element.querySelector('.value, .version > p') !== null), `${name} as ${other}`);
    }
    const more = page.getByRole('button', { name: 'Show more of it' });
    if (await more.count() > 0) await more.click();
    assert.deepEqual([await foreign(page), troubles], [[], []], name);
  }
});

test('keys that are no text, and names that no bucket has', async () => {
  const { page, troubles } = await open(browser, '#data', ALONE);
  const key = Buffer.from([0xff, 0x3c, 0x62, 0x3e, 0x00]);
  await put(0, 'bytes', key, 'found');
  await page.evaluate(() => { window.location.hash = '#data/bytes'; });
  await page.getByRole('link', { name: '\\xff<b>\\x00' }).click();
  await see(page, 'pre.value', 'found');
  for (const bucket of ['..', '../buckets', '<img src=x onerror=trouble(1)>', 'a?b', '%', 'a b']) {
    await page.locator('#bucket').fill(bucket);
    await page.getByRole('button', { name: 'Show', exact: true }).click();
    await see(page, '#keys-note', 'No bucket can have this name');
    assert.equal(await page.locator('#bucket').inputValue(), bucket);
  }
  assert.deepEqual([await foreign(page), troubles], [[], []]);
});
