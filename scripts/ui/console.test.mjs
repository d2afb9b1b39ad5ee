// Types commands into the console, and reads the panels of slow commands, feeds and restore points.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { gramme, nodes, open, press, redis, see, start } from './browser.mjs';

const MARKUP = '<img src=x onerror=trouble(1)>';
let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

async function type(page, commands, reply) {
  await page.locator('#console-input').fill(commands);
  await page.keyboard.press('Enter');
  await see(page, '#console-log > div:last-child > pre:last-child', reply);
}

test('replies and slow commands are shown as text', async () => {
  const { page, troubles } = await open(browser, '#data');
  await page.getByText('Redis console').click();
  await page.locator('#console-database').fill('2');
  await type(page, `MULTI\nRPUSH jobs '${MARKUP}' "\\xff"\nEXEC`, '1) (integer) 2');
  await type(page, 'LRANGE jobs 0 -1', `1) "${MARKUP}"\n2) "\\xff"`);
  assert.equal(redis('-n', '2', 'LLEN', 'jobs'), '2');
  await page.keyboard.press('ArrowUp');
  assert.equal(await page.locator('#console-input').inputValue(), 'LRANGE jobs 0 -1');
  await type(page, 'EVAL "return string.rep(ARGV[1], 2e6)" 0 x', 'the rest is missing');
  await type(page, `EVAL "for i = 1, 1e8 do end return 1" 0 '${MARKUP}'`, /integer|error/);
  await page.getByRole('link', { name: 'Cluster' }).click();
  await see(page, '#slow td', MARKUP);
  assert.equal(await page.locator('#slow img, #console img').count(), 0);
  assert.deepEqual(troubles, []);
});

test('a change feed is listed while it is read', async () => {
  gramme(0, 'bucket', 'set', 'orders', 'feed=3600');
  const reading = new AbortController();
  const feed = await fetch(`${nodes[0]}/v1/feed/orders`, { method: 'POST', body: '{"follow":true}', signal: reading.signal });
  const { page } = await open(browser, '#cluster');
  await see(page, '#feeds th', 'orders');
  assert.equal(feed.status, 200);
  reading.abort();
  await page.locator('#feeds-panel').waitFor({ state: 'hidden' });
});

test('a restore point that is late says what to do', async () => {
  const { page } = await open(browser, '#cluster');
  const status = await page.evaluate(async () => (await fetch('/v1/cluster/snapshot?id=0000000000000001&age_ms=600000&interval_ms=60000', { method: 'DELETE' })).status);
  assert.equal(status, 204);
  await see(page, '#restore-point', 'The newest is 10 min old, and one is due every 1 min. It is late');
});

test('the console has only the permissions of its user', async () => {
  const add = (...words) => JSON.parse(gramme(0, 'user', 'add', ...words, '--json')).token;
  const token = add('reader', 'read', '--token', add('ada', 'admin'));
  const { page } = await open(browser, '#data');
  await page.locator('#token').fill(token);
  await press(page, 'Go on');
  await page.getByText('Redis console').click();
  await type(page, 'GET nothing', '(nil)');
  await type(page, 'FLUSHALL', '(error) NOPERM');
});
