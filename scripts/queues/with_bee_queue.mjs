// Sends jobs with bee-queue (`node with_bee_queue.mjs send`), or runs them (`node with_bee_queue.mjs work`).
// scripts/queues.py sets NODES, DONE, JOBS, REDELIVER_MS and NODE_PATH.

import { once } from 'node:events';
import { appendFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { createConnection } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const Queue = createRequire(import.meta.url)('bee-queue');
const { NODES = '', DONE = '', JOBS, REDELIVER_MS } = process.env;
const nodes = NODES.split(',');
const SENDERS = 6;

/**
 * Returns whether a node answers PING.
 * @param {string} address
 */
async function answers(address) {
  const [host, port] = address.split(':');
  const socket = createConnection(Number(port), host);
  socket.write('PING\r\n');
  const [reply] = await once(socket, 'data').catch(() => []);
  socket.destroy();
  return String(reply).startsWith('+');
}

/**
 * Returns the queue at the first node that answers. Its client sends no command twice.
 * @param {number} firstNode
 * @param {object} settings
 */
async function connect(firstNode, settings) {
  let node = firstNode;
  while (!(await answers(nodes[node % nodes.length]))) {
    node++;
    await sleep(100);
  }
  const redis = { url: `redis://${nodes[node % nodes.length]}`, retry_strategy: () => new Error('the connection broke') };
  const queue = new Queue('jobs', { ...settings, redis, getEvents: false, storeJobs: false });
  queue.on('error', console.error);
  return queue.ready();
}

/**
 * Sends this sender's share of the jobs. Every tenth job is delayed.
 * @param {number} sender
 */
async function send(sender) {
  let queue = await connect(sender, { isWorker: false });
  for (let number = sender; number < Number(JOBS); ) {
    const job = queue.createJob({ number });
    try {
      await (number % 10 === 0 ? job.delayUntil(Date.now() + 200) : job).save();
      number += SENDERS;
    } catch (error) {
      console.error(`job ${number} is sent again: ${error}`);
      await sleep(100);
      queue = await connect(sender, { isWorker: false });
    }
  }
}

/** Runs jobs until an error happens. Its successor then connects to a node that is up. */
async function work() {
  const stallInterval = Number(REDELIVER_MS);
  const queue = await connect(0, { stallInterval, activateDelayedJobs: true, delayedDebounce: 100, nearTermWindow: 1000 });
  queue.on('error', () => process.exit(1));
  queue.bclient.on('end', () => process.exit(1));
  queue.process(4, async (/** @type {{data: {number: number}}} */ job) => appendFileSync(DONE, `${job.data.number}\n`));
  queue.checkStalledJobs(stallInterval / 2);
}

if (process.argv[2] === 'send') {
  await Promise.all(Array.from({ length: SENDERS }, (_, sender) => send(sender)));
  process.exit(0);
} else {
  await work();
}
