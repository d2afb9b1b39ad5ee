// Uses the page as users who may do only some of what it offers.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, gramme, logIn, open, press, put, see, start } from './browser.mjs';

const tokens = {};
let browser;
const bearer = (name) => ({ authorization: `Bearer ${tokens[name]}` });
const add = (...words) => JSON.parse(gramme(0, 'user', 'add', ...words, '--json', ...(tokens.ada ? ['--token', tokens.ada] : []))).token;

before(async () => {
  browser = await start();
  await put(0, 'carts', 'ann', 'apples');
  await put(1, 'carts', 'ann', 'pears');
  await ask(0, 'default', 'shop-cart', { method: 'PATCH', body: '{"pen":"1"}' });
  tokens.ada = add('ada', 'admin');
  tokens.shop = add('shop', 'read:carts');
  tokens.clerk = add('clerk', 'read:default/shop-', 'write:default/shop-eu/');
  tokens.watch = add('watch', 'metrics');
});
after(() => browser.close());

/** Opens the page and types a user's token. */
async function enter(name, fragment) {
  const { page, troubles } = await open(browser, fragment);
  await logIn(page, tokens[name]);
  page.on('dialog', (dialog) => dialog.accept());
  return { page, troubles };
}

test('a user who may only read sees the versions, is offered no change, and logs out', async () => {
  const { page, troubles } = await enter('shop', '#data/carts/ann');
  await see(page, '#keys', 'ann');
  await see(page, '.version', 'pears');
  await see(page, '#user', 'shop');
  assert.deepEqual(await page.getByRole('button').allTextContents(), ['Log out', 'Show', 'Read again']);
  await page.getByRole('link', { name: 'All buckets' }).click();
  await see(page, '#keys', /^carts1 key\d+ B$/);
  assert.equal(await page.getByRole('link', { name: 'Cluster' }).count(), 0);
  await page.evaluate(() => { window.location.hash = '#cluster'; });
  await see(page, '#banner', 'shop lacks the permission metrics');
  await press(page, 'Log out');
  await page.locator('#token').waitFor();
  assert.doesNotMatch(await page.locator('body').textContent(), /shop|carts/);
  assert.deepEqual(troubles, []);
});

test('a user with prefixes is told which', async () => {
  const { page, troubles } = await enter('clerk', '');
  await page.getByRole('link', { name: 'default: keys that begin with “shop-”' }).click();
  await page.getByRole('link', { name: 'shop-cart' }).click();
  await see(page, '.collection tbody', 'pen');
  assert.deepEqual(await page.locator('#entry').getByRole('button').allTextContents(), ['Read again']);
  await page.locator('#prefix').fill('');
  await press(page, 'Show');
  await see(page, '#keys-note', 'You may read only the keys of default that begin with “shop-”.');

  await press(page, 'New key');
  assert.equal(await page.locator('#new-key').inputValue(), 'shop-eu/');
  await page.locator('#new-key').fill('shop-us/1');
  await press(page, 'Create');
  await see(page, '#create .problem', 'You may write only the keys of default that begin with “shop-eu/”.');
  await page.locator('#new-key').fill('shop-eu/1');
  await press(page, 'Create');
  await see(page, '#entry-actions', 'Delete');
  await see(page, '#keys', 'shop-eu/1');
  assert.deepEqual(troubles, []);
});

test('a write that has lost its permission fails visibly, and unknown permissions change nothing', async () => {
  tokens.temp = add('temp', 'read:carts', 'write:carts');
  const { page } = await enter('temp', '#data/carts/ann');
  await see(page, '#entry-actions', 'Merge');
  await page.route('**/v1/whoami', (route) => route.fulfill({ json: { user: 'temp', rights: ['read:carts', 'future', 'future:carts/a'] } }));
  gramme(0, 'user', 'revoke', 'temp', 'write:carts', '--token', tokens.ada);
  await page.locator('.version', { hasText: 'pears' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note[data-kind="failure"]', /temp lacks the permission write:carts.*Nothing was saved/);
  assert.equal((await ask(0, 'carts', 'ann', { headers: bearer('ada') })).status, 409, 'both versions are still there');
  await press(page, 'Read again');
  await see(page, '#entry-actions', 'You may read this key, but not change it.');
});

test('a user who may only watch the cluster reads no keys', async () => {
  const { page } = await enter('watch', '');
  await see(page, '#sentence', '3 of 3 nodes up');
  await page.evaluate(() => { window.location.hash = '#data/carts/ann'; });
  await see(page, '#entry-note', 'watch lacks the permission read:carts');
  assert.equal(await page.locator('.version').count(), 0);
});

test('a token with other letters is only wrong', async () => {
  for (const token of ['пароль', 'a\x7f']) {
    const { page } = await open(browser, '');
    await logIn(page, token);
    await see(page, '#token-remark', 'That is not the token');
  }
});

test('the next user of a tab gets a clean page, and the same user keeps a draft', async () => {
  tokens.gone = add('gone', 'admin');
  const { page } = await enter('gone', '#data/default/note');
  await press(page, 'Write a value');
  await page.locator('#merged').fill('my draft');
  await page.getByText('Redis console').click();
  const run = async () => {
    await page.locator('#console-input').fill('HGETALL shop-cart');
    await press(page, 'Run');
  };
  await page.route('**/v1/redis?*', (route) => route.fulfill({ status: 401 }), { times: 1 });
  await run();
  await logIn(page, tokens.gone);
  await run();
  await see(page, '#console-log', '"pen"');
  assert.equal(await page.locator('#merged').inputValue(), 'my draft');

  gramme(0, 'user', 'remove', 'gone', '--token', tokens.ada);
  await run();
  await logIn(page, tokens.shop);
  await see(page, '#user', 'shop');
  assert.doesNotMatch(await page.locator('body').textContent(), /"pen"|HGETALL/);
  assert.equal(await page.locator('#merged').count(), 0);
});

test('an administrator keeps one, and a wrong token is asked for again', async () => {
  tokens.nobody = 'wrong';
  const { page } = await enter('nobody', '#data/carts/ann');
  await see(page, '#token-remark', 'That is not the token');
  await logIn(page, tokens.ada);
  await page.locator('.version', { hasText: 'pears' }).getByRole('button', { name: 'Keep this one' }).click();
  await see(page, '#entry-note', 'Kept');
  assert.equal(await (await ask(2, 'carts', 'ann', { headers: bearer('ada') })).text(), 'pears');
});
