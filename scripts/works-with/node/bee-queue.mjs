// bee-queue: jobs are added at one node, and done at another.
import { once } from 'node:events'
import { library, load, report, show, until, url, workerUrl } from './show.mjs'

library('bee-queue')
const Queue = load('bee-queue')
const queue = await new Queue('sums', { redis: { url }, isWorker: false }).on('error', report).ready()
const worker = await new Queue('sums', { redis: { url: workerUrl }, activateDelayedJobs: true }).on('error', report).ready()
/** @type {string[]} */
const runs = []
worker.process(4, async (/** @type {any} */ job) => {
  runs.push(job.id)
  if (runs.filter(id => id === job.id).length <= job.data.failures) throw new Error('cannot add')
  if (job.data.progress) job.reportProgress(job.data.progress)
  return job.data.x + job.data.y
})

/**
 * Saves a job, and returns what its event says.
 * @param {any} job
 */
async function outcome(job, event = 'succeeded') {
  const [[value]] = await Promise.all([once(job, event, { signal: AbortSignal.timeout(30_000) }), job.save()])
  return value
}

await show('run a job', () => outcome(queue.createJob({ x: 2, y: 3 })))
await show('progress', () => outcome(queue.createJob({ x: 1, y: 1, progress: 30 }), 'progress'))
await show('delay', async () => {
  const time = Date.now() + 300
  return [await outcome(queue.createJob({ x: 4, y: 5 }).delayUntil(time)), Date.now() >= time]
})
await show('retry', () => outcome(queue.createJob({ x: 6, y: 7, failures: 2 }).retries(2).backoff('fixed', 50)))
await show('fail', async () => (await outcome(queue.createJob({ failures: 9 }), 'failed')).message)
await show('200 jobs at once', async () => {
  const before = runs.length
  await Promise.all(Array.from({ length: 200 }, (_, x) => (x % 2 ? queue : worker).createJob({ x, y: 1 }).save()))
  await until(async () => (await queue.checkHealth()).succeeded === 204)
  return [runs.length - before, new Set(runs.slice(before)).size]
})
await show('count', () => queue.checkHealth())
await show('destroy', async () => [await queue.destroy(), await queue.checkHealth()])
process.exit(0)
