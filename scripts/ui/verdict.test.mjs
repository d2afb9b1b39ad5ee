// Pauses and kills the node that serves the page, and takes away its user's permission: the verdict must never be stale.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { dev, gramme, logIn, open, see, start } from './browser.mjs';

let browser;
let page;
before(async () => {
  browser = await start();
  ({ page } = await open(browser, '#data'));
  await page.clock.install();
});
after(() => browser.close());

const turnTo = (view) => page.getByRole('link', { name: view, exact: true }).click();
const verdict = () => page.evaluate(() => [document.querySelector('#level').textContent, document.title]);
const UNKNOWN = ['unknown', 'unknown: Gramme'];

test('the verdict of a paused node is unknown after 3 s, and does not come back with the view', async () => {
  await turnTo('Cluster');
  await see(page, '#level', 'healthy');
  dev('pause', 0);
  // The page asks one second after the last answer, and gives up eight seconds later.
  await page.waitForRequest('**/v1/cluster/overview');
  await page.clock.fastForward(2000);
  assert.deepEqual(await verdict(), UNKNOWN);
  assert.match(await page.locator('#banner').textContent(), /^node-0 at \S+ gives no answer/);
  await turnTo('Data');
  await page.locator('#data').waitFor();
  await turnTo('Cluster');
  await page.locator('#content').waitFor();
  assert.deepEqual(await verdict(), UNKNOWN);
  dev('resume', 0);
  await see(page, '#level', 'healthy');
});

test('a killed node has no verdict', async () => {
  dev('kill', 0);
  await see(page, '#banner', /^node-0 at .*nothing answers at its address/);
  assert.deepEqual(await verdict(), UNKNOWN);
  dev('start', 0);
  await see(page, '#level', 'healthy');
});

test('a hidden tab, which does not ask, has no verdict in its title', async () => {
  const hide = (hidden) => page.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  }, hidden);
  await hide(true);
  assert.deepEqual(await verdict(), UNKNOWN);
  await hide(false);
  await see(page, '#level', 'healthy');
});

test('the page keeps asking while its user lacks the permission', async () => {
  const user = (...words) => JSON.parse(gramme(0, 'user', ...words, '--json')).token;
  const admin = ['--token', user('add', 'ada', 'admin')];
  await logIn(page, user('add', 'watch', 'metrics', ...admin));
  await see(page, '#user', 'watch');
  await see(page, '#level', 'healthy');
  user('revoke', 'watch', 'metrics', ...admin);
  await see(page, '#banner', /^node-0 .*watch lacks the permission metrics/);
  assert.deepEqual(await verdict(), UNKNOWN);
  user('grant', 'watch', 'metrics', ...admin);
  dev('kill', 2);
  await see(page, '#verdict', 'degraded 2 of 3 nodes up');
});
