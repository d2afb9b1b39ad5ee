// Types commands into the console, and reads the panels of slow requests, busy keys, feeds and restore points.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { gramme, logIn, nodes, open, redis, see, start } from './browser.mjs';

const MARKUP = '<img src=x onerror=trouble(1)>';
let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

async function type(page, commands, reply) {
  await page.locator('#console-input').fill(commands);
  await page.keyboard.press('Enter');
  await page.locator('#console-run:enabled').waitFor();
  const text = await page.locator('#console-log > div:last-child > pre:last-child').textContent();
  assert.ok(reply instanceof RegExp ? reply.test(text) : text.includes(reply), `${commands}: ${text.slice(0, 200)}`);
  return text;
}

async function openConsole(fragment) {
  const opened = await open(browser, fragment);
  await opened.page.getByText('Redis console').click();
  return opened;
}

test('SELECT lasts, and the console says in which database it is', async () => {
  redis('set', 'precious', '0');
  redis('-n', '11', 'set', 'scratch', '11');
  const { page, troubles } = await openConsole('#data/redis-db-11');
  await type(page, 'SET fresh 1', 'OK');
  await see(page, '#keys', 'fresh');
  await type(page, 'SELECT 0', 'OK');
  await type(page, 'GET precious', '"0"');
  await see(page, '#console-hint', 'Commands run in the bucket default, not in redis-db-11.');
  await type(page, 'select 11', 'OK');
  await type(page, 'SELECT 99', 'out of range');
  await page.evaluate(() => { window.location.hash = '#data/default'; });
  await see(page, '#console-hint', 'not in default');
  await type(page, 'FLUSHDB', 'OK');
  assert.equal(await page.locator('.typed').last().textContent(), '[11]> FLUSHDB');
  assert.deepEqual([redis('get', 'precious'), redis('-n', '11', 'exists', 'scratch', 'fresh'), troubles], ['0', '0', []]);
});

test('commands wait for the SELECT before them', async () => {
  const { page } = await openConsole('#data');
  const held = new Promise((resolve) => { page.route('**/v1/redis?*', resolve, { times: 1 }); });
  for (const command of ['SELECT 3', 'FLUSHDB']) {
    await page.locator('#console-input').fill(command);
    await page.keyboard.press('Enter');
  }
  assert.deepEqual([await page.locator('.typed').count(), await page.locator('#console-input').inputValue()], [1, 'FLUSHDB']);
  await (await held).continue();
  await see(page, '#console-log', 'OK');
  assert.equal(await page.locator('#console-database').inputValue(), '3');
});

test('other state lasts for one submit, or is refused', async () => {
  const { page } = await openConsole('#data');
  for (const command of ['WATCH k', 'MULTI', 'SUBSCRIBE news', 'MONITOR', 'AUTH secret', 'HELLO 3', 'CLIENT SETNAME me']) {
    await type(page, `SET k 1\n${command}`, new RegExp(`^The node refuses this: ${command.split(' ')[0]} .* Nothing was run.$`));
  }
  await type(page, 'WATCH k\nMULTI\nINCR k\nEXEC', 'OK\nOK\nQUEUED\n1) (integer) 1');
  await type(page, 'CLIENT SETNAME me\nCLIENT GETNAME', 'OK\n"me"\n(CLIENT SETNAME applied only to');
});

test('replies are those of redis-cli, and can be pasted back', async () => {
  const { page } = await openConsole('#data');
  redis('eval', "for byte = 0, 255 do redis.call('append', 'bytes', string.char(byte)) end", '0');
  redis('mset', 'title', '#title\r\nbody', 'city', 'Liège');
  redis('hset', 'cart', 'pen', '1');
  redis('zadd', 'board', '1.5', 'ann');
  for (const command of ['GET bytes', 'GET title', 'MGET city no', 'SMEMBERS no', 'HGETALL cart', 'ZRANGE board 0 -1 WITHSCORES']) {
    assert.equal(await type(page, command, ''), redis('--no-raw', ...command.split(' ')));
    await type(page, `HELLO 3\n${command}`, `\n${redis('-3', '--no-raw', ...command.split(' '))}\n(HELLO`);
  }
  await type(page, `SET copy ${await type(page, 'GET bytes', '')}`, 'OK');
  assert.equal(redis('--no-raw', 'get', 'copy'), redis('--no-raw', 'get', 'bytes'));
  await type(page, 'GET title\n\ninfo server', /^"#title\\r\\nbody"\n# Server\nredis_version/);
});

test('replies, slow requests and busy keys are shown as text', async () => {
  const { page, troubles } = await openConsole('#data');
  await page.locator('#console-database').fill('2');
  await type(page, `MULTI\nRPUSH jobs '${MARKUP}' "\\xff"\nEXEC`, '1) (integer) 2');
  await type(page, 'LRANGE jobs 0 -1', `1) "${MARKUP}"\n2) "\\xff"`);
  assert.equal(redis('-n', '2', 'LLEN', 'jobs'), '2');
  await page.keyboard.press('ArrowUp');
  assert.equal(await page.locator('#console-input').inputValue(), 'LRANGE jobs 0 -1');
  await type(page, 'EVAL "return string.rep(ARGV[1], 2e6)" 0 x', 'the rest is missing');
  gramme(0, 'config', 'set', 'log.slow_ms=0');
  await type(page, `EVAL "for i = 1, 1e8 do end return 1" 1 '${MARKUP}'`, /integer|error/);
  gramme(0, 'config', 'set', 'log.slow_ms=100');
  await page.getByRole('link', { name: 'Cluster' }).click();
  await see(page, '#slow td', MARKUP);
  await page.locator('#top-by').selectOption('key');
  await page.locator('#top-sort').selectOption('time');
  await see(page, '#top-rows td', `redis-db-2/${MARKUP}`);
  assert.equal(await page.locator('#slow img, #top-rows img, #console img').count(), 0);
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

test('a restore point that is late is an open problem', async () => {
  const { page } = await open(browser, '#cluster');
  const status = await page.evaluate(async () => (await fetch('/v1/cluster/snapshot?id=0000000000000001&age_ms=600000&interval_ms=60000', { method: 'DELETE' })).status);
  assert.equal(status, 204);
  await see(page, '#restore-point', 'The newest is 10 min old, and one is due every 1 min.');
  await see(page, '#problems', /the backup follower is late.*read the log/);
});

test('the console has only the permissions of its user', async () => {
  const add = (...words) => JSON.parse(gramme(0, 'user', 'add', ...words, '--json')).token;
  const token = add('reader', 'read', '--token', add('ada', 'admin'));
  const { page } = await open(browser, '#data');
  await logIn(page, token);
  await page.getByText('Redis console').click();
  await type(page, 'GET nothing', '(nil)');
  await type(page, 'FLUSHALL', '(error) NOPERM');
});
