// Uses the page as users who may do only some of what it offers.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, gramme, open, put, see, start } from './browser.mjs';

const tokens = {};
let browser;
const bearer = (name) => ({ authorization: `Bearer ${tokens[name]}` });
const add = (...words) => JSON.parse(gramme(0, 'user', 'add', ...words, '--json', ...(tokens.ada ? ['--token', tokens.ada] : []))).token;

before(async () => {
  browser = await start();
  await put(0, 'carts', 'ann', 'apples');
  await put(1, 'carts', 'ann', 'pears');
  tokens.ada = add('ada', 'admin');
  tokens.shop = add('shop', 'read:carts');
  tokens.watch = add('watch', 'metrics');
});
after(() => browser.close());

/** Opens the page and types a user's token. */
async function enter(name, fragment) {
  const { page, troubles } = await open(browser, fragment);
  await page.locator('#token').fill(tokens[name]);
  await page.getByRole('button', { name: 'Go on' }).click();
  page.on('dialog', (dialog) => dialog.accept());
  return { page, troubles };
}

test('a user who may only read sees the versions, and is told which right a change needs', async () => {
  const { page, troubles } = await enter('shop', '#data/carts/ann');
  await see(page, '#keys', 'ann');
  await page.locator('.version', { hasText: 'pears' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'shop lacks the permission write:carts');
  await see(page, '#entry-note', 'Nothing was saved.');
  assert.equal((await ask(0, 'carts', 'ann', { headers: bearer('ada') })).status, 409, 'both versions are still there');
  await page.getByRole('link', { name: 'All buckets' }).click();
  await see(page, '#keys', /^carts1 key\d+ B$/);
  await page.getByRole('link', { name: 'Cluster' }).click();
  await see(page, '#banner', 'shop lacks the permission metrics');
  assert.deepEqual(troubles, []);
});

test('a user who may only watch the cluster reads no keys', async () => {
  const { page } = await enter('watch', '');
  await see(page, '#sentence', '3 of 3 nodes up');
  await page.evaluate(() => { window.location.hash = '#data/carts/ann'; });
  await see(page, '#entry-note', 'watch lacks the permission read:carts');
  assert.equal(await page.locator('.version').count(), 0);
});

test('an administrator keeps one, and a wrong token is asked for again', async () => {
  tokens.nobody = 'wrong';
  const { page } = await enter('nobody', '#data/carts/ann');
  await see(page, '#token-remark', 'That is not the token');
  await page.locator('#token').fill(tokens.ada);
  await page.getByRole('button', { name: 'Go on' }).click();
  await page.locator('.version', { hasText: 'pears' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'Kept');
  assert.equal(await (await ask(2, 'carts', 'ann', { headers: bearer('ada') })).text(), 'pears');
});
