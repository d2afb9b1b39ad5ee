// node-resque: jobs are added at one node, and done at another.
import { once } from 'node:events'
import { library, load, report, show, until, url, workerUrl } from './show.mjs'

library('node-resque')
const { Plugins, Queue, Scheduler, Worker } = load('node-resque')

/** @param {string} address */
function connection(address) {
  const { hostname: host, port } = new URL(address)
  return { pkg: 'ioredis', host, port: Number(port), database: 0 }
}

const jobs = {
  add: { plugins: [Plugins.JobLock], perform: async (/** @type {number} */ a, /** @type {number} */ b) => a + b },
  once: { plugins: [Plugins.QueueLock], perform: async () => {} },
  fail: { perform: () => Promise.reject(new Error('cannot add')) },
}
const queue = new Queue({ connection: connection(url) }, jobs)
const worker = new Worker({ connection: connection(workerUrl), queues: ['math'], timeout: 50 }, jobs)
const scheduler = new Scheduler({ connection: connection(workerUrl), timeout: 50 })
for (const part of [queue, worker, scheduler]) await part.on('error', report).connect()
worker.start()
scheduler.start()

/**
 * Enqueues a job, and returns the result that the worker's next event has.
 * @param {() => Promise<unknown>} enqueue
 */
async function outcome(enqueue, event = 'success') {
  const [[, , result]] = await Promise.all([once(worker, event, { signal: AbortSignal.timeout(30_000) }), enqueue()])
  return result
}

await show('run a job', () => outcome(() => queue.enqueue('math', 'add', [1, 2])))
await show('delay', () => outcome(() => queue.enqueueIn(1000, 'math', 'add', [3, 4])))
await show('fail', async () => [String(await outcome(() => queue.enqueue('math', 'fail', []), 'failure')), await until(() => queue.failedCount())])
await show('enqueue once', async () => [await queue.enqueue('idle', 'once', []), await queue.enqueue('idle', 'once', []), await queue.length('idle')])
await show('delete', async () => [await queue.del('idle', 'once', []), await queue.length('idle')])
await show('list workers', async () => Object.values(await queue.workers()))
await scheduler.end()
await worker.end()
await show('count', async () => {
  const { processed, failed } = await queue.stats()
  return [processed, failed]
})
await queue.end()
