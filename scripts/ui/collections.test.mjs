// Pages, searches and edits every type of collection on the page, while other clients change it.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { open, press, redis, see, start } from './browser.mjs';

let browser;
let page;
let troubles;
before(async () => {
  browser = await start();
  ({ page, troubles } = await open(browser, '#data'));
  page.on('dialog', (dialog) => dialog.accept());
});
after(async () => {
  await browser.close();
  assert.deepEqual(troubles, []);
});

const row = (text) => page.locator('.collection tbody tr', { hasText: text });
const firstRow = '.collection tbody tr:first-child';

async function turnTo(key) {
  await page.evaluate((hash) => { window.location.hash = hash; }, `#data/default/${key}`);
  await see(page, '#entry-title', key);
}

/** Fills the inputs of a form by their labels, and presses a button. */
async function submit(form, inputs, verb) {
  for (const [label, text] of Object.entries(inputs)) await page.locator(form).getByLabel(label).fill(text);
  await press(page.locator(form), verb);
}

async function save(inputs) {
  await submit('.collection form', inputs, 'Save');
  await page.locator('.collection form').waitFor({ state: 'detached' });
}

test('a large sorted set is paged, searched and followed without being fetched', async () => {
  redis('eval', "for at = 1, 1000 do redis.call('zadd', KEYS[1], at, 'player-' .. at) end", '1', 'board');
  const sizes = [];
  const measure = (response) => sizes.push(Number(response.headers()['content-length'] ?? 0));
  page.on('response', measure);
  await turnTo('board');
  await see(page, '#element-range', '1–50 of 1,000 members');
  assert.deepEqual(await page.locator('.collection th').allTextContents(), ['Rank', 'Member', 'Score', '']);
  await press(page, 'Next');
  await see(page, firstRow, '50player-5151');
  await page.getByLabel('Highest first').check();
  await see(page, firstRow, '0player-10001000');
  await page.getByLabel('Search the elements').fill('PLAYER-49');
  await see(page, '#element-range', '11 found in 1,000 members');
  redis('zincrby', 'board', '9000.5', 'player-49');
  await see(page, firstRow, /^0player-499049.5/);
  assert.equal(await page.evaluate(() => document.activeElement.id), 'element-search');
  page.off('response', measure);
  assert.ok(Math.max(...sizes) > 1000 && Math.max(...sizes) < 10000, `the responses had ${sizes} bytes`);
});

for (const { type, unit, first, second, edited, command, stored } of [
  { type: 'Hash', unit: 'field', first: { Field: 'old', Value: '1' }, second: { Field: 'new', Value: '2' }, edited: { Value: '3' }, command: 'hgetall Hash', stored: /^new\n3$/ },
  { type: 'Set', unit: 'member', first: { Member: 'old' }, second: { Member: 'new' }, edited: { Member: 'newer' }, command: 'smembers Set', stored: /^newer$/ },
  { type: 'Sorted set', unit: 'member', first: { Member: 'old', Score: '1' }, second: { Member: 'new', Score: '2' }, edited: { Score: '-inf' }, command: 'zscore Sorted new', stored: /^-inf$/ },
  { type: 'List', unit: 'element', first: { Element: 'old' }, second: { Element: 'new' }, edited: { Element: 'newer' }, command: 'lrange List 0 -1', stored: /^newer$/ },
  { type: 'Stream', unit: 'entry', first: { Field: 'old', Value: '1' }, second: { Field: 'new', Value: '2' }, edited: { Value: '3' }, command: 'xrange Stream - +', stored: /^\d+-\d+\nnew\n3$/ },
]) {
  test(`${type}: the key is created, and its elements are added, edited and deleted`, async () => {
    const [key] = type.split(' ');
    await press(page, 'New key');
    await page.locator('#new-type').selectOption(type);
    await page.locator('#new-key').fill(key);
    for (const [label, text] of Object.entries(first)) await page.locator('#create').getByRole('textbox', { name: label, exact: true }).fill(text);
    await press(page, 'Create');
    await see(page, '#entry-title', key);
    await press(page, `Add ${unit}`);
    await save(second);
    await press(row('new'), 'Edit');
    await save(edited);
    await press(row('old'), 'Delete');
    await see(page, '#element-range', `1 ${unit}`);
    assert.match(redis(...command.split(' ')), stored);
  });
}

test('an edit survives changes of other fields, and never replaces a value unseen', async () => {
  redis('hset', 'user', 'city', 'Gent', 'visits', '1');
  await turnTo('user');
  await press(row('city'), 'Edit');
  await page.locator('.collection form').getByLabel('Value').fill('Liège');
  redis('hset', 'user', 'city', 'Namur');
  await row('Namur').waitFor();
  await press(page, 'Save');
  await see(page, '#entry-note', 'Nothing was saved');
  await see(page, '.collection form', 'replace what it has now: Namur');
  assert.equal(redis('hget', 'user', 'city'), 'Namur');
  redis('hincrby', 'user', 'visits', '1');
  await save({});

  await press(page, 'Add field');
  await submit('.collection form', { Field: 'visits', Value: '0' }, 'Save');
  await see(page, '#entry-note', 'an element with this name exists');
  assert.equal(redis('hgetall', 'user'), 'city\nLiège\nvisits\n2');
});

test('markup stays text, and an edit keeps bytes that are not text', async () => {
  redis('eval', "redis.call('hset', KEYS[1], '<img src=x>', 'a\\r\\nb', 'raw\\255', '\\0\\\\')", '1', 'odd');
  await turnTo('odd');
  await press(row('<img src=x>'), 'Edit');
  await save({ Field: 'renamed' });
  await press(row('raw\\xff'), 'Edit');
  await save({ Field: 'raw\\xfe' });
  assert.equal(redis('--no-raw', 'hgetall', 'odd'), '1) "raw\\xfe"\n2) "\\x00\\\\"\n3) "renamed"\n4) "a\\r\\nb"');
});
