// Kills a zone of a cluster of six nodes, makes requests fail, and checks that the first screen says what is wrong.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ask, dev, gramme, open, see, start } from './browser.mjs';

let browser;
before(async () => { browser = await start(); });
after(() => browser.close());

const kill = (node) => dev('kill', node);

test('strict buckets share one table, and are marked in the list of buckets', async () => {
  ['bank', 'locks'].forEach((bucket) => gramme(0, 'bucket', 'set', bucket, 'consistency=strict'));
  const { page, troubles } = await open(browser, '');
  await see(page, '#strict', /bankopennode-\d3 of 3.*locksopennode-\d3 of 3/);
  await see(page, '#strict-leaders', '2 in all');
  await see((await open(browser, '#data')).page, '#keys', 'bankstrict');
  ['bank', 'locks'].forEach((bucket) => gramme(0, 'bucket', 'set', bucket, 'consistency=eventual'));
  await page.locator('#strict-panel').waitFor({ state: 'hidden' });
  assert.deepEqual(troubles, []);
});

test('a zone that is down is one problem, and failing requests are another', async () => {
  ['az-1', 'az-1', 'az-2', 'az-2', 'az-10', 'az-10'].forEach((zone, node) => gramme(0, 'cluster', 'zone', `node-${node}`, zone));
  gramme(0, 'cluster', 'commit', JSON.parse(gramme(0, 'cluster', 'plan', '--json')).hash);
  const { page, troubles } = await open(browser, '');
  await see(page, '#sentence', 'so may a whole zone');
  await page.locator('#change-panel').waitFor({ state: 'hidden' });
  await see(page, '#ring', '256fully replicated');
  await see(page, '#nodes tr', /node-0\*upaz-1[\d.]+ %[\d.]+ \w+ of [\d.]+ \w+B[\d.]+ \w+B/);

  [2, 3].forEach(kill);
  await see(page, '#sentence', 'zone az-2 is down (2 nodes)');
  await see(page, '#ring', '256lack a copy');
  assert.deepEqual(await page.locator('#problems b').allTextContents(), ['zone az-2'], await page.locator('#problems').textContent());
  const { y, height } = await page.locator('#problems').boundingBox();
  assert.ok(y + height < page.viewportSize().height, 'the problem is on the first screen');
  assert.deepEqual(await page.locator('.zone-row').allTextContents(), ['Zone az-1: 2 of 2 up', 'Zone az-2: 0 of 2 up', 'Zone az-10: 2 of 2 up']);

  const headers = { 'gramme-consistency': 'r=all; pr=3; timeout=50ms' };
  await Promise.all(Array.from({ length: 20 }, (_, key) => ask(1, 'carts', `u${key}`, { headers })));
  await see(page, '#sentence', '100 % of requests failed');
  await see(page, '#problems', 'requests20 of 20 failed in the last 30 s, at node-1');
  assert.match(await page.locator('#requests path.failed').getAttribute('d'), /^M/);
  assert.equal(await page.locator('#requests text.time').count(), 5);
  await see(page, '#latency .chart > .time', 'Over all five minutes');
  await page.locator('#requests svg').hover();
  await see(page, '#latency .chart > .time', /\d\d:\d\d:\d\d/);
  assert.match(gramme(0, 'status'), /^DEGRADED/);

  kill(4);
  await see(page, '#ring', 'have no quorum');
  const lost = await page.locator('#copies [data-copies="few"] dd').textContent();
  await see(page, '#sentence', `lack a majority of their homes (${lost} of 256 partitions)`);
  assert.deepEqual(troubles, []);
});

test('the node that is down comes before its consequences', async () => {
  const { page } = await open(browser, '#data');
  const subjects = await page.evaluate(async () => {
    const { problems } = await import('/ui/model.js');
    const node = (name, colour, what) => ({ name, colour, problems: [{ what, remedy: 'start it' }] });
    const nodes = [node('node-0', 'green', 'it keeps 1 tombstone'), node('node-2', 'red', 'it is down')];
    return problems({ nodes, outages: [], problems: [{ area: 'strict', subject: 'strict buckets a, b' }] }).map((line) => line.node);
  });
  assert.deepEqual(subjects, ['node-2', 'strict buckets a, b', 'node-0']);
});

test('a problem of many nodes is one line, even if their figures differ', async () => {
  const { page } = await open(browser, '#data');
  const lines = await page.evaluate(async () => {
    const { problems } = await import('/ui/model.js');
    const node = (at) => ({ name: `node-${at}`, colour: 'green', problems: [{ what: `it keeps ${at} tombstone${at > 1 ? 's' : ''}`, remedy: 'wait' }] });
    return problems({ nodes: [1, 10, 11, 2, 3].map(node), outages: [], change: { problems: [] } });
  });
  assert.deepEqual(lines, [{ node: 'node-1, node-2, node-3 and 2 more', what: 'it keeps 1 tombstone (figures of node-1)', remedy: 'wait' }]);
});
