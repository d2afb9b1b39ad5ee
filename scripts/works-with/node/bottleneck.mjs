// Bottleneck: two limiters at different nodes share their limits.
import { setTimeout as sleep } from 'node:timers/promises'
import { library, load, report, show, url, workerUrl } from './show.mjs'

library('Bottleneck', 'bottleneck')
const Bottleneck = load('bottleneck')

/**
 * Returns two limiters with the same id, one at each node.
 * @param {object} settings
 */
async function pair(settings) {
  const limiters = []
  for (const address of [url, workerUrl]) {
    const { hostname: host, port } = new URL(address)
    const limiter = new Bottleneck({ ...settings, datastore: 'ioredis', Redis: load('ioredis'), clientOptions: { host, port } })
    limiter.on('error', report)
    await limiter.ready()
    limiters.push(limiter)
  }
  return limiters
}

await show('limit concurrency', async () => {
  const limiters = await pair({ id: 'narrow', maxConcurrent: 1 })
  let [running, most] = [0, 0]
  /** @param {number} number */
  const call = async number => ((most = Math.max(most, ++running)), await sleep(20), running--, number)
  return [await Promise.all([0, 1, 2, 3, 4, 5].map(number => limiters[number % 2].schedule(call, number))), most]
})
await show('space calls', async () => {
  const limiters = await pair({ id: 'spaced', minTime: 100 })
  const begun = Date.now()
  await Promise.all([0, 1, 2, 3].map(number => limiters[number % 2].schedule(async () => {})))
  return Date.now() - begun >= 290
})
await show('reservoir', async () => {
  const [one, other] = await pair({ id: 'scarce', reservoir: 2 })
  for (const limiter of [one, other]) await limiter.schedule(async () => {})
  const left = await one.currentReservoir()
  const [result] = await Promise.all([other.schedule(async () => 'ran after the refill'), one.incrementReservoir(1)])
  return [left, result, await other.currentReservoir()]
})
await show('publish', async () => {
  const [one, other] = await pair({ id: 'talking' })
  const message = new Promise(resolve => other.once('message', resolve))
  await one.publish('hello')
  return message
})
process.exit(0)
