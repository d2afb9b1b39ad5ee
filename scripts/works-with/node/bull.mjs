// Bull: jobs are added at one node, and done at another.
import { once } from 'node:events'
import { library, load, report, show, until, url, workerUrl } from './show.mjs'

library('Bull', 'bull')
const Queue = load('bull')
const queue = new Queue('video', url).on('error', report)
const worker = new Queue('video', workerUrl).on('error', report)
/** @type {string[]} */
const done = []
/** @type {number[]} */
const progress = []
queue.on('global:progress', (/** @type {string} */ _, /** @type {number} */ percent) => progress.push(percent))
await once(queue, 'registered:global:progress')

for (const priority of [3, 1, 2]) await queue.add({ file: `priority ${priority}` }, { priority })
worker.process(async (/** @type {any} */ job) => {
  if (job.attemptsMade < (job.data.failures ?? 0)) throw new Error('no codec')
  if (job.data.progress) await job.progress(job.data.progress)
  done.push(job.data.file)
  return `${job.data.file}.mp4`
})

await show('priorities', () => until(() => done.length === 3 && done))
await show('run a job', async () => (await queue.add({ file: 'cat' })).finished())
await show('progress', async () => {
  await (await queue.add({ file: 'dog', progress: 42 })).finished()
  return until(() => progress[0])
})
await show('delay', async () => {
  const job = await queue.add({ file: 'late' }, { delay: 300 })
  return [await job.finished(), Date.now() >= job.timestamp + 300]
})
await show('retry', async () => (await queue.add({ file: 'odd', failures: 2 }, { attempts: 3, backoff: 50 })).finished())
await show('fail', async () => {
  const job = await queue.add({ file: 'bad', failures: 9 })
  return [await job.finished().catch(String), await job.getState()]
})
await show('pause', async () => {
  await queue.pause()
  const job = await queue.add({ file: 'held' })
  const state = await job.getState()
  await queue.resume()
  return [state, await job.finished()]
})
await show('count', () => queue.getJobCounts())
await show('rate limit by group', async () => {
  const options = { limiter: { max: 2, duration: 300, groupKey: 'customer' } }
  const [calls, caller] = [new Queue('calls', url, options), new Queue('calls', workerUrl, options)]
  const begun = Date.now()
  caller.on('error', report).process(async () => {})
  for (const customer of ['ann', 'ann', 'ann', 'bob']) await calls.add({ customer })
  await until(async () => (await calls.getCompletedCount()) === 4)
  return Date.now() - begun >= 290
})
await show('remove by pattern', async () => {
  for (const jobId of ['old-1', 'old-2', 'new-1']) await queue.add({}, { jobId, delay: 600_000 })
  await queue.removeJobs('old-*')
  return (await queue.getDelayed()).map((/** @type {any} */ job) => job.id)
})
await show('clean', async () => (await queue.clean(0, 'failed')).length)
await show('obliterate', async () => [await queue.obliterate(), await queue.getJobCounts()])
process.exit(0)
