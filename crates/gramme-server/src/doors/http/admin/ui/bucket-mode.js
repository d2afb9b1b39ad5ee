// Gives an empty bucket the mode that its first key needs. A new bucket keeps siblings, but counters, collections and Redis need `lww`.

import * as session from './session.js';
import * as store from './store.js';
import * as user from './user.js';

/** The buckets of the Redis databases 1 to 15. The first SELECT gives one the mode `lww`, but only while it is empty. */
const DATABASE = /^redis-db-([1-9]|1[0-5])$/;

/** @param {string} bucket */
async function hasKeys(bucket) {
  let isFound = false;
  await store.list({ bucket, prefix: '', conflicts: false, after: '' }, 1, undefined, () => { isFound = true; });
  return isFound;
}

/**
 * Prepares a bucket for a new key, if the person agrees. Throws `Declined` if the key is not to be written.
 * @param {string} bucket
 * @param {boolean} needsLww Whether the key is a counter or a collection.
 */
export async function prepareBucket(bucket, needsLww) {
  const database = DATABASE.exec(bucket)?.[1];
  if (!(needsLww || database) || await store.mode(bucket) === 'lww') return;
  const need = needsLww ? 'Counters and collections need the mode lww' : `Redis clients can SELECT ${database} only if ${bucket} has the mode lww`;
  const command = `gramme bucket set ${bucket} mode=lww`;
  if (user.may('read', bucket) && await hasKeys(bucket)) {
    if (!needsLww) return;
    throw new session.Declined(`${need}, and ${bucket} has keys that keep siblings. Choose another bucket, or run: ${command}`);
  }
  if (!user.may('admin')) {
    if (!needsLww && window.confirm(`${need}. With this key in it, SELECT ${database} will fail. Write the key anyway?`)) return;
    throw new session.Declined(`${need}. An administrator can set it: ${command}`);
  }
  if (!window.confirm(`${need}, in which the last write wins. Give the empty bucket ${bucket} this mode?`)) throw new session.Declined(need);
  await store.setMode(bucket, 'lww');
}
