// Runs jobs with BullMQ (`node with_bullmq.mjs work`), or sends them: of all kinds (`send`), or plain ones at full speed (`flood`).
// `fill` sends jobs of all kinds without waiting for workers. `work flood` runs more jobs at a time.
// scripts/queues.py sets NODES, DONE, JOBS, EXACTLY_ONCE, REDELIVER_MS and NODE_PATH.

import { appendFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

const { FlowProducer, Queue, UnrecoverableError, Worker } = createRequire(import.meta.url)('bullmq');
const { NODES = '', DONE = '', EXACTLY_ONCE, REDELIVER_MS } = process.env;
const JOBS = Number(process.env.JOBS);
const nodes = NODES.split(',');
// A short run has fewer jobs in flight, so that a debug build keeps up.
const [SENDERS, CONCURRENCY] = JOBS < 300 ? [3, 4] : process.argv.includes('flood') ? [12, 200] : [6, 50];
const BATCH = 10;
const DELAY_MS = 200;
// BullMQ counts an error reply to its own bookkeeping as a failed attempt of the job, so jobs that meet faults need several.
const RETRY = EXACTLY_ONCE ? {} : { attempts: 10 };

/**
 * @typedef {{jobs: any, limited: any, flows: any}} Clients
 * @typedef {(clients: Clients) => Promise<unknown>} Request
 */

/** A producer that goes to the next node after an error. */
class Sender {
  /** @param {number} node */
  constructor(node) {
    this.node = node;
    this.clients = this.connect();
  }

  /** @returns {Clients} */
  connect() {
    const options = { connection: { url: `redis://${nodes[this.node % nodes.length]}`, retryStrategy: () => null } };
    const [jobs, limited] = ['jobs', 'limited'].map((name) => new Queue(name, { ...options, defaultJobOptions: RETRY }));
    const clients = { jobs, limited, flows: new FlowProducer(options) };
    for (const client of Object.values(clients)) client.on('error', () => {}); // the request fails too
    return clients;
  }

  /**
   * Makes the requests at once, repeats those that fail, and returns their results.
   * @param {Request[]} requests
   * @returns {Promise<any[]>}
   */
  async request(requests) {
    const results = new Map();
    for (;;) {
      const open = requests.filter((request) => !results.has(request));
      const outcomes = await Promise.allSettled(open.map(async (request) => results.set(request, await request(this.clients))));
      const failure = outcomes.find((outcome) => outcome.status === 'rejected');
      if (!failure) return requests.map((request) => results.get(request));
      if (EXACTLY_ONCE) throw new Error(`a request failed: ${failure.reason}`);
      console.error(`a request is sent again: ${failure.reason}`);
      await Promise.allSettled(Object.values(this.clients).map((client) => client.close()));
      await sleep(100);
      this.node++;
      this.clients = this.connect();
    }
  }

  /**
   * Returns how many jobs of both queues are in these states.
   * @param {...string} states
   */
  async count(...states) {
    const [jobs, limited] = await this.request([
      (clients) => clients.jobs.getJobCountByTypes(...states),
      (clients) => clients.limited.getJobCountByTypes(...states),
    ]);
    return jobs + limited;
  }
}

/**
 * @param {number} first
 * @returns {Request[]}
 */
function plainBatch(first) {
  const numbers = Array.from({ length: Math.min(BATCH, JOBS - first) }, (_, offset) => first + offset);
  return numbers.map((number) => (clients) => clients.jobs.add('plain', { number }));
}

/**
 * Ten jobs of all kinds. The last three are a flow over both queues.
 * @param {number} first
 * @returns {Request[]}
 */
function mixedBatch(first) {
  if (first + BATCH > JOBS) return plainBatch(first);
  const children = [
    { name: 'plain', queueName: 'jobs', data: { number: first + 7 }, opts: RETRY },
    { name: 'plain', queueName: 'limited', data: { number: first + 8 }, opts: RETRY },
  ];
  return [
    ({ jobs }) => jobs.add('plain', { number: first }),
    ({ jobs }) => jobs.add('plain', { number: first + 1 }),
    ({ jobs }) => jobs.add('delayed', { number: first + 2 }, { delay: DELAY_MS }),
    ({ jobs }) => jobs.add('flaky', { number: first + 3 }, { attempts: 3, ...RETRY, backoff: first % 20 ? 0 : 100 }),
    ({ jobs }) => jobs.add('plain', { number: first + 4 }, { priority: 1 }),
    ({ jobs }) => jobs.add('plain', { number: first + 5 }, { priority: 2 + (first % 7) }),
    ({ limited }) => limited.add('plain', { number: first + 6 }),
    ({ flows }) => flows.add({ name: 'parent', queueName: 'jobs', data: { number: first + 9 }, opts: RETRY, children }),
  ];
}

/**
 * Sends all jobs through all nodes, and waits until the queues are empty.
 * @param {(first: number) => Request[]} batch
 * @param {number} paced So many jobs are sent no faster than they are done, so that faults meet the senders too.
 */
async function send(batch, paced) {
  const senders = Array.from({ length: SENDERS }, (_, node) => new Sender(node));
  const backlog = Math.min(200, JOBS / 10);
  let next = 0;
  await Promise.all(
    senders.map(async (sender) => {
      while (next < JOBS) {
        const first = next;
        next += BATCH;
        while (first < paced && (await sender.count('waiting', 'prioritized')) > backlog) await sleep(50);
        await sender.request(batch(first));
      }
    }),
  );
  const [sender] = senders;
  if (EXACTLY_ONCE) {
    while ((await sender.count('completed', 'failed')) < JOBS) await sleep(100);
  }
  while (await sender.count('waiting', 'prioritized', 'delayed', 'active')) await sleep(100);
  const [completed, others] = [await sender.count('completed'), await sender.count('failed', 'waiting-children')];
  if (others) await sender.request([printUnfinished]);
  if (EXACTLY_ONCE && (completed !== JOBS || others)) throw new Error(`${completed} jobs are completed, and ${others} failed or wait`);
}

/**
 * Prints each job that has failed or still waits for a child, with the state of its children.
 * @param {Clients} clients
 */
async function printUnfinished(clients) {
  for (const queue of [clients.jobs, clients.limited]) {
    for (const job of await queue.getJobs(['failed', 'waiting-children'])) {
      const { processed, unprocessed } = await job.getDependencies();
      const state = await job.getState();
      console.error(`job ${job.data.number} is ${state} (${job.failedReason}), children done: ${JSON.stringify(processed)}`);
      for (const key of unprocessed) {
        const [, name, id] = key.split(':');
        const child = await clients[/** @type {'jobs' | 'limited'} */ (name)].getJob(id);
        console.error(`  its child ${key} is ${await child?.getState()}: ${JSON.stringify(child)}`);
      }
    }
  }
}

/**
 * Records a job as done, unless it runs too early.
 * @param {any} job
 */
async function run(job) {
  const { number } = job.data;
  if (job.name === 'flaky' && job.attemptsMade === 0) throw new Error('the first attempt fails');
  if (job.name === 'delayed' && Date.now() < job.timestamp + DELAY_MS) throw new UnrecoverableError('it ran before its time');
  if (job.name === 'parent') {
    const results = Object.values(await job.getChildrenValues()).sort((a, b) => a - b);
    if (String(results) !== String([number - 2, number - 1])) throw new UnrecoverableError(`its children returned [${results}]`);
  }
  appendFileSync(DONE, `${number}\n`);
  return number;
}

/** Works at one node, and waits for it while it is down. */
function work() {
  const options = {
    connection: { url: `redis://${nodes[0]}` },
    concurrency: CONCURRENCY,
    lockDuration: Number(REDELIVER_MS),
    stalledInterval: Math.min(Number(REDELIVER_MS), 30_000),
    maxStalledCount: 100, // one job may meet several faults
  };
  const limiter = { max: 10, duration: 50 };
  for (const worker of [new Worker('jobs', run, options), new Worker('limited', run, { ...options, limiter })]) {
    worker.on('error', (/** @type {Error} */ error) => console.error(String(error)));
    worker.on('failed', (/** @type {any} */ job, /** @type {Error} */ error) => {
      if (job?.name !== 'flaky' || job.attemptsMade > 1) console.error(`job ${job?.data.number} failed: ${error}`);
    });
  }
}

if (process.argv[2] === 'work') {
  work();
} else if (process.argv[2] === 'fill') {
  const sender = new Sender(0);
  for (let first = 0; first < JOBS; first += BATCH) await sender.request(mixedBatch(first));
  process.exit(0);
} else {
  await (process.argv[2] === 'flood' ? send(plainBatch, 0) : send(mixedBatch, 0.75 * JOBS));
  process.exit(0);
}
