// Opens the dashboard in a browser, and writes keys as other clients would.

import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { chromium } from 'playwright-core';

const { CHROMIUM, GRAMME, NODES, SOURCES, TLS } = process.env;
export const nodes = JSON.parse(NODES);
const origin = TLS ? nodes[0].replace('http:', 'https:') : nodes[0];
const QUIET = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
const TYPES = { '.css': 'text/css', '.js': 'text/javascript', '.html': 'text/html; charset=utf-8' };

export const start = () => chromium.launch({ executablePath: CHROMIUM, args: QUIET });

/** Runs a command of the program at one node. */
export const gramme = (node, ...words) => execFileSync(GRAMME, [...words, '--node', nodes[node]], { encoding: 'utf8' });

/** Kills, starts, pauses or resumes a node. */
export const dev = (verb, node) => execFileSync(GRAMME, ['dev', verb, String(node)], { cwd: process.env.CLUSTER_DIR });

/** Runs a Redis command at the first node. */
export const redis = (...words) => execFileSync('redis-cli', ['-p', process.env.REDIS_PORT, ...words], { encoding: 'utf8' }).trim();

/** Sends a request for a key to a node, and returns the response. */
export async function ask(node, bucket, key, options = {}) {
  const name = Array.from(Buffer.from(key), (byte) => `%${byte.toString(16).padStart(2, '0')}`).join('');
  return fetch(`${nodes[node]}/v1/kv/${bucket}?key=${name}`, options);
}

/** Writes a value that is newer than all earlier ones. Two nodes' writes in one millisecond can have either order, so it begins in the next. */
export async function put(node, bucket, key, body, headers = {}) {
  const now = Date.now();
  while (Date.now() === now) await setImmediate();
  const response = await ask(node, bucket, key, { method: 'PUT', body, headers });
  if (response.status !== 204) throw new Error(`${response.status} for ${key}: ${await response.text()}`);
}

/** Gives the page the files of the sources, with the headers of the node's own files. */
async function serveSources(context) {
  const { headers } = await fetch(`${nodes[0]}/ui`);
  const kept = Object.fromEntries([...headers].filter(([name]) => !['content-length', 'content-type', 'date'].includes(name)));
  await context.route(({ pathname }) => pathname === '/ui' || pathname.startsWith('/ui/'), (route) => {
    const file = path.join(SOURCES, path.basename(new URL(route.request().url()).pathname).replace(/^ui$/, 'index.html'));
    if (!existsSync(file)) return route.fulfill({ status: 404 });
    return route.fulfill({ body: readFileSync(file), headers: { ...kept, 'content-type': TYPES[path.extname(file)] } });
  });
}

/** Opens a page, which begins with what comes after # in its address. `troubles` names everything that no page should do. */
export async function open(browser, fragment, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 900 }, ignoreHTTPSErrors: Boolean(TLS), ...options });
  if (SOURCES) await serveSources(context);
  const page = await context.newPage();
  const troubles = [];
  await page.exposeFunction('trouble', (what) => { troubles.push(what); });
  await page.addInitScript(() => {
    document.addEventListener('securitypolicyviolation', (event) => window.trouble(`the policy forbids ${event.blockedURI} in ${event.sourceFile}`));
  });
  page.on('pageerror', (error) => troubles.push(error.stack));
  page.on('request', (request) => {
    const url = request.url();
    if (!url.startsWith(origin) && !url.startsWith('data:')) troubles.push(`a request to ${url}`);
  });
  await page.goto(`${origin}/ui${fragment}`);
  return { page, troubles };
}

/** Presses the button with this name, in a page or a part of it. */
export const press = (within, name) => within.getByRole('button', { name, exact: true }).click();

/** Types a token into the form that asks for one. */
export async function logIn(page, token) {
  await page.locator('#token').fill(token);
  await press(page, 'Go on');
}

/** Creates a key with a JSON value that expires in two hours. */
export async function create(page, bucket, key, value) {
  await press(page, 'New key');
  await page.locator('#new-bucket').fill(bucket);
  await page.locator('#new-key').fill(key);
  await page.locator('#new-type').selectOption('JSON');
  await page.locator('#new-ttl').fill('7200');
  await page.locator('#new-value').fill(value);
  await press(page, 'Create');
}

/** Waits until an element says these words. */
export const see = (page, selector, words) => page.locator(selector).filter({ hasText: words }).first().waitFor();
