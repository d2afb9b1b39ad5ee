// BullMQ: jobs are added at one node, and done at another.
import { once } from 'node:events'
import { library, load, report, show, until, url, workerUrl } from './show.mjs'

library('BullMQ', 'bullmq')
const { FlowProducer, Queue, QueueEvents, Worker } = load('bullmq')
const connection = { url }

/**
 * Starts a worker.
 * @param {string} name
 * @param {(job: any) => unknown} run
 */
function work(name, run, options = {}) {
  return new Worker(name, async (/** @type {any} */ job) => run(job), { connection: { url: workerUrl }, ...options }).on('error', report)
}

/**
 * Adds jobs, starts a worker only then, and returns the jobs in the order in which they ran.
 * @param {string} name
 * @param {{name: string, opts?: object}[]} jobs
 * @returns {Promise<any[]>}
 */
async function drain(name, jobs, options = {}) {
  const queue = new Queue(name, { connection })
  await queue.addBulk(jobs)
  /** @type {any[]} */
  const done = []
  const worker = work(name, job => done.push(job), options)
  await until(async () => (await queue.getCompletedCount()) === jobs.length)
  await worker.close()
  return done
}

const queue = new Queue('paint', { connection })
const events = new QueueEvents('paint', { connection, lastEventId: '0' })
const painter = work('paint', async job => {
  if (job.attemptsMade < (job.data.failures ?? 0)) throw new Error('out of paint')
  await job.updateProgress(50)
  await job.log('half done')
  return job.name === 'street' ? Object.values(await job.getChildrenValues()).sort() : `${job.data.color} ${job.name}`
})
/** @param {any} job */
const result = job => job.waitUntilFinished(events, 30_000)

await show('run a job', async () => result(await queue.add('car', { color: 'blue' })))
await show('progress and log', async () => {
  const progress = once(events, 'progress', { signal: AbortSignal.timeout(30_000) })
  const job = await queue.add('bike', { color: 'red' })
  await result(job)
  return [(await progress)[0], await queue.getJobLogs(job.id)]
})
await show('delay', async () => {
  const job = await queue.add('boat', { color: 'white' }, { delay: 300 })
  return [await result(job), Date.now() >= job.timestamp + 300]
})
await show('retry', async () => {
  const job = await queue.add('fence', { color: 'green', failures: 2 }, { attempts: 3, backoff: { type: 'exponential', delay: 50 } })
  return [await result(job), (await queue.getJob(job.id)).attemptsMade]
})
await show('fail', async () => {
  const job = await queue.add('wall', { failures: 9 }, { attempts: 2 })
  return [await result(job).catch(String), await job.getState()]
})
await show('flow', async () => {
  const worker = work('houses', job => `painted ${job.name}`)
  const children = ['north', 'south'].map(name => ({ name, queueName: 'houses' }))
  const flow = await new FlowProducer({ connection }).add({ name: 'street', queueName: 'paint', children })
  return result(flow.job).finally(() => worker.close())
})
await show('pause', async () => {
  await queue.pause()
  const job = await queue.add('door', { color: 'black' })
  const paused = [await queue.isPaused(), await job.getState()]
  await queue.resume()
  return [...paused, await result(job)]
})
await show('deduplicate', async () => {
  const add = () => queue.add('roof', {}, { delay: 600_000, deduplication: { id: 'roof' } })
  const [first, second] = [await add(), await add()]
  return [first.id === second.id, await queue.remove(first.id)]
})
await show('count', () => queue.getJobCounts())
// CLIENT LIST knows only the clients of the node that is asked.
await show('list the workers of a node', () => new Queue('paint', { connection: { url: workerUrl } }).getWorkersCount())
await show('schedule', async () => {
  const before = await queue.getCompletedCount()
  await queue.upsertJobScheduler('often', { every: 100, limit: 3 }, { name: 'sign' })
  await until(async () => (await queue.getCompletedCount()) === before + 3)
  return queue.removeJobScheduler('often')
})
await show('priorities', async () => {
  const jobs = [3, 1, 2].map(priority => ({ name: `priority ${priority}`, opts: { priority } }))
  return (await drain('urgent', jobs)).map(job => job.name)
})
await show('rate limit', async () => {
  const begun = Date.now()
  const done = await drain('slow', Array(6).fill({ name: 'call' }), { concurrency: 6, limiter: { max: 2, duration: 300 } })
  return [done.length, Date.now() - begun >= 590]
})
await show('1,000 jobs due at once', async () => {
  const done = await drain('due', Array(1000).fill({ name: 'due', opts: { delay: 1 } }), { concurrency: 50 })
  return [done.length, new Set(done.map(job => job.id)).size]
})
await show('recover a stalled job', async () => {
  const stalling = new Queue('stalling', { connection })
  const job = await stalling.add('left', {})
  await new Worker('stalling', null, { connection, lockDuration: 100 }).getNextJob('token')
  work('stalling', () => 'recovered', { stalledInterval: 200 })
  await until(() => job.isCompleted())
  const { returnvalue, stalledCounter } = await stalling.getJob(job.id)
  return [returnvalue, stalledCounter]
})
await painter.close()
await show('clean', async () => (await queue.clean(0, 100, 'failed')).length)
await show('obliterate', async () => [await queue.obliterate(), await queue.getJobCounts()])
process.exit(0)
