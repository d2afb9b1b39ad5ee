// Creates, edits and deletes strings and counters on the page, while other clients change them.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, create, open, press, put, redis, see, start } from './browser.mjs';

let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

const stored = async (bucket, key) => (await ask(2, bucket, key)).text();

test('a new key never overwrites one, and bad input is explained', async () => {
  await put(0, 'default', 'taken', 'mine');
  const { page } = await open(browser, '#data');
  await create(page, 'default', 'taken', '1');
  await see(page, '#create .problem', 'exists already');
  await create(page, 'a b', 'k', '1');
  await see(page, '#create .problem', 'A bucket name has');
  await create(page, 'default', 'k', '{');
  await see(page, '#create .problem', 'not JSON');
  assert.equal(await stored('default', 'taken'), 'mine');
});

test('neither an edit nor a delete removes a value that the person has not seen', async () => {
  await put(0, 'default', 'raced', 'first');
  const { page } = await open(browser, '#data/default/raced');
  page.on('dialog', (dialog) => dialog.accept());
  await press(page, 'Edit');
  await page.locator('#merged').fill('mine');
  await put(1, 'default', 'raced', 'second');
  await press(page, 'Save');
  await see(page, '#entry-note', 'Nothing was saved');
  assert.equal(await page.locator('#merged').inputValue(), 'mine');
  await put(1, 'default', 'raced', 'third');
  await press(page, 'Delete');
  await see(page, '#entry-note', 'Nothing was deleted');
  assert.equal(await stored('default', 'raced'), 'third');
  await press(page, 'Delete it anyway');
  await see(page, '#entry-note', 'Deleted.');
  assert.equal(redis('exists', 'raced'), '0');
});

test('a draft goes only if the person agrees', async () => {
  redis('set', 'drafted', 'old');
  const { page } = await open(browser, '#data/default/drafted');
  await press(page, 'Edit');
  await page.locator('#merged').fill('mine');
  await press(page, 'Set expiry');
  await press(page, 'Never expire');
  await see(page, '#entry-note', 'Saved.');
  for (const name of ['Close', 'Cluster']) {
    await Promise.all([page.waitForEvent('dialog').then((dialog) => dialog.dismiss()), page.getByRole('link', { name }).click()]);
    await page.waitForURL('**/drafted');
    assert.equal(await page.locator('#merged').inputValue(), 'mine');
  }
  page.once('dialog', (dialog) => dialog.accept());
  await page.getByRole('link', { name: 'Close' }).click();
  await page.locator('#entry').waitFor({ state: 'hidden' });
});

test('a draft outlives the type of its key, but cannot replace a collection', async () => {
  redis('set', 'turning', 'old');
  const { page } = await open(browser, '#data/default/turning');
  await press(page, 'Edit');
  await page.locator('#merged').fill('mine');
  redis('eval', "redis.call('del', KEYS[1]) redis.call('hset', KEYS[1], 'pen', '1')", '1', 'turning');
  await press(page, 'Save');
  await see(page, '#merge', 'The key now holds a hash, so your text cannot be saved.');
  assert.equal(await page.locator('#merged').inputValue(), 'mine');
  assert.deepEqual(await page.locator('#merge button').allTextContents(), ['Cancel']);
  await press(page, 'Cancel');
  await press(page, 'Edit');
  await page.getByLabel('Value').fill('mine too');
  redis('del', 'turning');
  await see(page, '#entry-summary', 'no value');
  assert.equal(await page.getByLabel('Value').inputValue(), 'mine too');
});

test('a prefix without a bucket asks for one, and then applies', async () => {
  const { page } = await open(browser, '#data?prefix=tak');
  await see(page, '#keys-note', 'Choose a bucket');
  await page.getByRole('link', { name: 'default' }).click();
  await see(page, '#keys-title', /Keys of default 1$/);
});

test('a counter, and a string that was a hash, can be edited', async () => {
  redis('incr', 'visits');
  redis('hset', 'former', 'a', '1');
  redis('set', 'former', '1');
  for (const key of ['visits', 'former']) {
    const { page } = await open(browser, `#data/default/${key}`);
    await press(page, 'Edit');
    assert.doesNotMatch(await page.locator('.facts').textContent(), /1970/);
    await page.locator('#merged').fill('41');
    await press(page, 'Save');
    await see(page, '#entry-note', 'Saved.');
    assert.equal(redis('incr', key), '42');
  }
});

test('a counter is created and incremented, and gets and loses an expiry', async () => {
  const { page, troubles } = await open(browser, '#data');
  await press(page, 'New key');
  await page.locator('#new-key').fill('hits');
  await page.locator('#new-type').selectOption('Counter');
  await page.locator('#create').getByLabel('Value').fill('9007199254740993');
  await press(page, 'Create');
  await press(page, 'Increment');
  redis('incr', 'hits');
  await page.getByLabel('Amount').fill('-10');
  await press(page, 'Add');
  await see(page, 'pre.value', '9007199254740984');

  await press(page, 'Set expiry');
  await page.getByLabel('Expires in seconds').fill('7200');
  await press(page, 'Save');
  await see(page, '#keys li', /^hits.*in [12] h$/);
  await press(page, 'Set expiry');
  await press(page, 'Never expire');
  await see(page, '#keys li', /^hits.*never$/);
  assert.deepEqual([redis('ttl', 'hits'), redis('incr', 'hits'), troubles], ['-1', '9007199254740985', []]);
});

test('keys are counted and sorted, unless there are too many', async () => {
  const add = (from, to) => assert.equal(redis('mset', ...Array.from({ length: to - from }, (_, at) => [`user:${from + at}`, 'v']).flat()), 'OK');
  add(0, 60);
  const { page } = await open(browser, '#data/default?prefix=user');
  const names = () => page.locator('#keys .named').allTextContents();
  await see(page, '#keys-title', 'Keys of default 60');
  assert.deepEqual((await names()).slice(8, 12), ['user:8', 'user:9', 'user:10', 'user:11']);
  await page.getByRole('link', { name: 'Next page' }).click();
  await see(page, '#keys li:first-child', 'user:50');

  for (let from = 60; from <= 1000; from += 50) add(from, from + 50);
  await page.getByRole('link', { name: 'First page' }).click();
  await see(page, '#keys-title', 'over 1,000, unsorted');
  const first = await names();
  await page.getByRole('link', { name: 'Next page' }).click();
  await see(page, '#pages', 'First page');
  assert.equal(new Set([...first, ...await names()]).size, 100);
});

test('the note of a failure goes with its editor, and a failure outlives its key', async () => {
  await put(0, 'default', 'noted', 'first');
  const { page } = await open(browser, '#data/default/noted');
  await press(page, 'Edit');
  await put(1, 'default', 'noted', 'second');
  await press(page, 'Save');
  await see(page, '#entry-note[data-kind="failure"]', 'shown above');
  await press(page, 'Cancel');
  assert.equal(await page.locator('#entry-note').textContent(), '');

  let send;
  const sent = new Promise((resolve) => { send = resolve; });
  await page.route('**/v1/kv/default?key=noted', (route) => (route.request().method() === 'PUT' ? send(route) : route.fallback()));
  await press(page, 'Edit');
  await press(page, 'Save');
  const route = await sent;
  await page.getByRole('link', { name: 'Close' }).click();
  await page.locator('#entry').waitFor({ state: 'hidden' });
  await route.abort();
  await see(page, '#late-failures', /^noted in default: .*whether it was saved/);
});

test('an empty bucket gets the mode that its first key needs', async () => {
  const { page, troubles } = await open(browser, '#data');
  page.once('dialog', (dialog) => dialog.dismiss());
  await create(page, 'redis-db-2', 'k', '1');
  await see(page, '#create .problem', /SELECT 2 .* Nothing was saved/);
  page.on('dialog', (dialog) => dialog.accept());
  await press(page, 'Create');
  await see(page, '#entry-title', 'k');
  assert.equal(redis('-n', '2', 'get', 'k'), '1');

  await put(0, 'carts', 'ann', 'apples');
  await press(page, 'New key');
  await page.locator('#new-bucket').fill('carts');
  await page.locator('#new-key').fill('hits');
  await page.locator('#new-type').selectOption('Counter');
  await press(page, 'Create');
  await see(page, '#create .problem', 'carts has keys that keep siblings');
  await page.locator('#new-bucket').fill('counts');
  await press(page, 'Create');
  await see(page, '#entry-actions', 'Increment');
  assert.deepEqual(troubles, []);
});

test('a version from another region says so', async () => {
  await put(0, 'default', 'abroad', 'v');
  const { page } = await open(browser, '#data');
  const json = { members: [], layout: {}, regions: [{ id: '0', name: 'eu' }] };
  await page.route('**/v1/cluster/status', (route) => route.fulfill({ json }));
  await page.evaluate(() => { window.location.hash = '#data/default/abroad'; });
  await see(page, '.facts', /probably region eu \(node [0-9a-f]{16}\)/);
});
