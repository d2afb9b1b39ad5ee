// Reads and writes keys with the rights of the person who logged in. This file does not touch the document.

import { code, packed, unpacked } from './address.js';
import * as session from './session.js';

/** Asks for all versions of a key, but not for the elements of a collection. */
const SUMMARY = { 'gramme-summary': '1' };
const WAIT_S = 25;
// The key goes into the query, where no browser or proxy changes dots and slashes.
const path = (route, { bucket, key }) => `v1/${route}/${bucket}?key=${key}`;

/** Several headers of one name come as one text. A comma also stands between the versions that a line names. */
const stepsOf = (text) => (text || '').split(/, (?=\s*\d+\.\d{3} ms )/).filter(Boolean).map((line) => {
  const [, ms, what] = /^\s*([\d.]+) ms\s+(.*)$/.exec(line) || [null, '', line];
  return { ms, what };
});

/** Reads a key: its versions, the newest first, and how the answer came to be. With `min`, the answer has seen that context. */
export async function read(place, min) {
  const headers = { ...SUMMARY, 'gramme-explain': '1', ...(min && { 'gramme-min': min }) };
  const { headers: told, json } = await session.send(path('kv', place), { headers });
  const all = [...json.siblings].reverse();
  // A bucket of mode lww shows only the version written last.
  const shown = Number(told.get('gramme-siblings'));
  const values = all.filter((version) => !version.deleted);
  return {
    context: json.context,
    etag: told.get('etag'),
    now: Date.parse(told.get('date')) || Date.now(),
    readAt: Date.now(),
    node: told.get('gramme-node'),
    steps: stepsOf(told.get('gramme-explain')),
    shown,
    // Only the version that readers get can be a collection.
    type: told.get('gramme-type'),
    summary: told.has('gramme-type') ? JSON.parse(values[0].text) : null,
    canChoose: shown > 1 || values.length > shown,
    versions: values,
    deletes: all.filter((version) => version.deleted),
  };
}

/** Returns the context of a key once it has another state than `seen`, or else null. If `isPatient`, the node waits for one. */
export async function change(place, seen, isPatient, signal) {
  const headers = {
    ...SUMMARY,
    ...(isPatient && { prefer: `wait=${WAIT_S}` }),
    ...(seen.shown > 0 && { 'if-none-match': seen.etag }),
  };
  const { headers: told, json } = await session.send(path('kv', place), { headers, signal, waitMs: WAIT_S * 1000 });
  const isSame = json === null || (seen.shown === 0 && told.get('gramme-siblings') === '0');
  return isSame ? null : { context: json.context };
}

/** Returns what each home of a key holds. */
export const homes = (place) => session.ask(path('ring', place));

/** Returns the names of the members by their ids, and the other regions. Those are `undefined` without the permission `metrics`. */
export async function cluster() {
  const { members, layout, regions = layout && [] } = await session.ask('v1/cluster/status');
  return { nodes: new Map(members.map(({ id, name }) => [id, name])), regions };
}

/** Returns whether a bucket keeps `siblings`, or is of mode `lww`. */
export const mode = async (bucket) => (await session.ask(`v1/buckets/${bucket}`)).mode;

export const setMode = (bucket, wanted) => session.send(`v1/buckets/${bucket}`, { method: 'PUT', body: JSON.stringify({ mode: wanted }) });

export const buckets = async () => (await session.ask('v1/kv')).buckets;

/**
 * Returns the buckets with their keys and bytes. If those are not known, returns only the names, and the reason as `incomplete`.
 * @param {boolean} mayListNames
 * @returns {Promise<{buckets: {bucket: string, keys?: number, bytes?: number}[], incomplete: ?string}>}
 */
export async function bucketSizes(mayListNames) {
  const sizes = await session.ask('v1/sizes');
  return sizes.buckets.length > 0 || !mayListNames ? sizes : { ...sizes, buckets: (await buckets()).map((bucket) => ({ bucket })) };
}

/** Reads up to `limit` keys, and calls `each` with every one. */
export function list({ bucket, prefix, conflicts, after }, limit, signal, each) {
  const query = [`limit=${limit}`, 'details=1', prefix && `prefix=${code(prefix)}`, conflicts && 'conflicts=1', after && `after=${after}`];
  return session.lines(`v1/kv/${bucket}?${query.filter(Boolean).join('&')}`, signal, (line) => {
    if (line.problem) throw new session.Refused(line.problem.status, line.problem);
    each(line);
  });
}

/** Returns the bytes of a key's values at the home that has the most, without fetching them. */
export async function size(place, signal) {
  const { json } = await session.send(path('ring', place), { signal });
  const sizes = json.homes.filter(({ holds }) => holds).map(({ holds }) => holds.siblings.reduce((sum, { bytes }) => sum + (bytes || 0), 0));
  return sizes.length > 0 ? Math.max(...sizes) : undefined;
}

const contextOf = async (answer) => (await answer).headers.get('gramme-context');

/** Returns the headers with which a write succeeds only while the key is as it was `seen`. */
const unchanged = (seen) => ({
  ...(seen.context && { 'gramme-context': seen.context }),
  ...(seen.versions.length > 0 ? { 'if-match': seen.etag } : { 'if-none-match': '*' }),
});

/** Returns the bytes of a version. */
export const bytesOf = (version) => (version.text === undefined ? unpacked(version.base64) : new TextEncoder().encode(version.text));

/** The value that a person wants to write would have expired already. */
export class Expired extends session.Declined {}

/** Writes a value with exactly its attributes and its time of expiry, unless the person gave a `ttl`. A new value has no attributes yet. */
function putValue(place, seen, { bytes, attributes, expires, ttl }, conditions) {
  const headers = { ...conditions, ...(ttl && { 'gramme-ttl': ttl }) };
  // Only this form of a request gives a value its bucket's time to live.
  if (!attributes) return put(place, bytes, { ...headers, 'content-type': 'text/plain; charset=utf-8' });
  if (expires && !ttl && Date.parse(expires) <= seen.now + (Date.now() - seen.readAt)) throw new Expired('The value has expired');
  const body = JSON.stringify({ ...attributes, base64: packed(bytes), ...(!ttl && { expires }) });
  return put(place, body, { ...headers, 'gramme-exact': '1' });
}

/**
 * Writes a value in the place of exactly the versions that were `seen`, and returns the new context. If the key has changed
 * since, the node refuses with status 412.
 */
export const replace = (place, seen, value) => putValue(place, seen, value, unchanged(seen));

/** Writes a value without a context. In a bucket that keeps siblings, it replaces nothing. */
export const addSibling = (place, seen, value) => putValue(place, seen, value, {});

/** Writes a value, and returns the new context. */
export const put = (place, body, headers) => contextOf(session.send(path('kv', place), { method: 'PUT', headers, body }));

/** Adds to a counter. */
export const add = (place, amount, headers) => contextOf(session.send(`${path('kv', place)}&add=${amount}`, { method: 'POST', headers }));

/** Deletes exactly the versions that were `seen`, or fails with status 412 if the key has changed since. Without `seen`, deletes all. */
export const remove = (place, seen) => contextOf(session.send(path('kv', place), { method: 'DELETE', headers: seen && unchanged(seen) }));

/** Makes a key expire after some seconds, or never if they are 0. With `seen`, fails with status 412 if the key has changed since. */
export function expire(place, seconds, seen) {
  return contextOf(session.send(`${path('kv', place)}&ttl=${seconds}`, { method: 'POST', headers: seen && { 'if-match': seen.etag } }));
}
