// Prints what a program does with its library: a line for each operation, with its name and its result.
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

// The address of the server.
export const url = process.argv[2]

// For an application: the address of another node, where its workers connect.
export const workerUrl = process.argv[3]

// Loads a library that the type checker does not have.
export const load = createRequire(import.meta.url)

// The first line: the library and its installed version.
export function library(name, installed = name) {
  const description = new URL(`node_modules/${installed}/package.json`, import.meta.url)
  console.log(name, JSON.parse(readFileSync(description)).version)
}

// Runs an operation and prints its result, or why it failed.
export async function show(name, operation) {
  try {
    const result = await operation()
    console.log(`${name}: ${result === undefined ? 'undefined' : JSON.stringify(result)}`)
  } catch (error) {
    console.log(`${name}: failed: ${error.name}: ${error.message}`.replaceAll('\n', ' '))
  }
}

// All results of operations that run one after the other.
export async function each(...operations) {
  const results = []
  for (const operation of operations) results.push((await operation()) ?? null)
  return results
}

// Prints an error that a library keeps to itself and its events.
export function report(error) {
  if (error) console.log(`hidden error: failed: ${error.message}`.replaceAll('\n', ' '))
}

// The message of the error that an operation must raise.
export async function refusal(operation) {
  try {
    return `not refused: ${JSON.stringify(await operation())}`
  } catch (error) {
    return error.message
  }
}

// Whether a value that is about to expire does so: reads it until it is not there, or false after 30 seconds.
export async function isGone(read) {
  const deadline = Date.now() + 30_000
  while ((await read()) != null) {
    if (Date.now() > deadline) return false
    await new Promise(resolve => setTimeout(resolve, 10))
  }
  return true
}

/**
 * Reads a value until it is truthy, and returns it. Throws after 30 seconds.
 * @template T
 * @param {() => T | Promise<T>} read
 */
export async function until(read) {
  const deadline = Date.now() + 30_000
  for (;;) {
    const value = await read()
    if (value) return value
    if (Date.now() > deadline) throw new Error(`waited in vain for ${read}`)
    await new Promise(resolve => setTimeout(resolve, 20))
  }
}
