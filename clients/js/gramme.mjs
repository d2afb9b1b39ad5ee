/**
 * The client of Gramme, a key-value store that keeps taking writes while machines fail.
 *
 *     import { connect } from './gramme.mjs';
 *
 *     const merge = (a, b) => {      // each line has an id of its own; a removed line stays as null
 *       const cart = { ...a, ...b };
 *       for (const line in a) if (a[line] === null) cart[line] = null;
 *       return cart;
 *     };
 *     const carts = connect().bucket('carts', { merge });
 *     const add = (user, item) => carts.update(user, (cart) => ({ ...cart, [crypto.randomUUID()]: item }));
 *
 *     await add('ann', 'pen');
 *     console.log(await carts.get('ann'));
 *
 * If two clients write a key at the same time, the nodes keep both values until a client merges them. So a bucket has a
 * merge function, which takes two values and returns one that has all of both. `check` tries it.
 *
 * This file is the whole client. It needs Node.js 26 or later, and nothing else. gramme.d.mts has its types, and says what
 * each call takes.
 */

import { AssertionError } from 'node:assert';
import { Buffer } from 'node:buffer';
import { createHash, getFips, randomUUID, X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import process from 'node:process';
import { createSecureContext } from 'node:tls';
import { inspect, isDeepStrictEqual } from 'node:util';

export const version = '0.5.0';

// ---------------------------------------------------------------------------------------------------------------------
// Limits. Times are in milliseconds, sizes in bytes.

const ATTEMPTS_MAX = 2; // nodes that one call may reach
const PATIENCE = 300; // the silence after which the client asks a second node as well; also the time to connect
const NODE_TIME = 1000; // how long a node takes at most, unless the call grants it more
const NODE_TIME_MAX = 30_000; // the most that a call can grant
const SLACK = 250; // how much longer the client waits, for the way to the node and back
const LINK_SPEED = (8 << 20) / 1000; // bytes per millisecond on a slow link; large bodies get more time by it
const STORE_SPEED = (4 << 20) / 1000; // bytes of one value that a modest cluster stores in a millisecond
const VALUE_USUAL = 1 << 20; // larger values get more time by it
const ANSWER_MAX = 192 << 20; // the largest answer
const LINE_MAX = 496 << 20; // a line of a list: a key with all its values
const IDLE_MAX = 20_000; // how long the client keeps an idle connection; nodes keep it longer
const AVOID_FIRST = 500; // how long a node is asked last after its first failure
const AVOID_MAX = 8000; // and after many
const AVOID_JITTER = 250; // added at random, so that clients which failed together do not return together
const SLOW_FORGOTTEN = 1000; // after this time, a node that was not asked counts as twice as fast
const CALLS_MAX = 64; // requests of a client at the same time; others wait for their turn
const RETRIES_MAX = 512; // second attempts that a client may make at once; each call earns a tenth of one
const RING_AGE = 10_000; // how long the client goes by a ring, and by the settings of a bucket
const RING_HURRY = 1000; // the least time between two questions for the ring
const BUCKETS_MAX = 1000; // buckets whose settings the client remembers
const MERGES_MAX = 10; // how often one update merges its result with what others have written meanwhile
const CONDITIONS_MAX = 100; // attempts of a call whose condition keeps failing because others write the key
const BACKOFF_FIRST = 2; // the longest pause after the first of them
const BACKOFF_MAX = 100; // and after many
const KNOWN_KEYS = 10_000; // keys whose contexts a client remembers for `put`; it may keep twice as many
const KNOWN_CONTEXTS_MAX = 100; // contexts of one key, which concurrent puts leave
const SESSION_KEYS = 16; // keys that a session remembers
const SESSION_TOKEN_MAX = 3800; // characters of its token; browsers take cookies of 4096
const FOLLOW_WAIT = 10_000; // how long a node may wait for a change; a node that hangs delays `follow` by as much
const FOLLOW_SILENCE = 10_000; // how long `follow` goes on while no node can serve it
const BARREN_MAX = 4; // attempts in a row that bring no key, after which a list fails; more if there are more nodes
const SAMPLES_MAX = 20; // samples of `check`, which tries every three of them

const DEV_NODES = 'http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420';
const CROWDED = ['too_many_siblings', 'precondition_failed'];
const KV = '/v1/kv/';

// ---------------------------------------------------------------------------------------------------------------------
// Errors

const hidden = new WeakMap(); // of an error, what only the client needs: how to make the call again, and the type of the problem

/** A call that did not succeed. Its message says what failed, where, and what to do. */
export class GrammeError extends Error {
  constructor(message, { kind = 'argument', outcome = 'not_applied', status } = {}) {
    super(message);
    this.kind = kind;
    this.outcome = outcome;
    this.status = status;
    hidden.set(this, {});
  }

  /** Whether the same call may succeed later. */
  get retryable() {
    return this.kind === 'unreachable' || this.kind === 'unavailable';
  }

  /** Makes the call once more. If it had sent a write, exactly the same write goes out again, under the same request id. */
  async again() {
    const call = hidden.get(this)?.again;
    if (!call) throw this;
    return call();
  }
}

/** The key has several values, and its bucket has no merge function. `versions` has all of them. */
export class Conflict extends GrammeError {
  constructor(message, { bucket = '', key = '', versions = [] } = {}) {
    super(message, { kind: 'refused' });
    this.bucket = bucket;
    this.key = key;
    this.versions = versions;
  }

  /** Writes one value in place of these versions. */
  async resolve(value) {
    const write = hidden.get(this)?.resolve;
    if (!write) throw this;
    return write(value);
  }
}

GrammeError.prototype.name = 'GrammeError';
Conflict.prototype.name = 'Conflict';

/** The request was not sent: there was no connection. */
class Unsent extends Error {}

/** The request was sent, and no whole answer came. A write may exist. */
class Lost extends Error {}

/** Lets `error.again()` make a call once more, and throws the error. */
function repeatable(error, again) {
  if (error instanceof GrammeError) hidden.get(error).again = again;
  throw error;
}

/** Returns what the program has given, for the message of an error. */
const shown = (value) => inspect(value, { depth: 0, maxArrayLength: 3, maxStringLength: 100, breakLength: Infinity });

/** Returns the options of a call, and fails if they are not what it takes. */
function options(given, place, ...names) {
  if (given === undefined) return {};
  const advice = () => `give an object with any of ${names.join(', ')}`;
  if (given === null || typeof given !== 'object') {
    throw new GrammeError(`${place} got ${shown(given)} for its options: ${advice()}`);
  }
  for (const name in given) {
    if (!names.includes(name)) throw new GrammeError(`${place} has no option ${shown(name)}: ${advice()}`);
    const what = LIMITED[name];
    if (what && given[name] !== undefined && !what.allows(given[name])) {
      throw new GrammeError(`${place} got ${name}: ${shown(given[name])}: give ${what.name}`);
    }
  }
  return given;
}

const LIMITED = {
  ttl: { name: 'whole seconds', allows: (value) => Number.isSafeInteger(value) && value >= 0 },
  every: { name: 'milliseconds', allows: (value) => Number.isFinite(value) && value >= 0 },
  timeout: { name: 'milliseconds, such as 2500', allows: (value) => typeof value === 'number' && value > 0 },
  signal: { name: 'an AbortSignal', allows: (value) => typeof value?.throwIfAborted === 'function' },
};

/** Fails if `merge` gives different results in different orders, and shows the first such samples. */
export function check(merge, samples) {
  const values = [...samples];
  if (values.length > SAMPLES_MAX) {
    const advice = `give at most ${SAMPLES_MAX} at a time, since it tries every three`;
    throw new GrammeError(`check got ${values.length} samples: ${advice}`);
  }
  const join = (a, b) => merge(structuredClone(a), structuredClone(b)); // a merge function may change what it is given
  const compare = (one, how, other, also, given) => {
    if (isDeepStrictEqual(one, other)) return;
    const all = Object.entries({ ...given, [how]: one, [also]: other });
    const text = all.map(([name, value]) => `\n  ${name} = ${inspect(value)}`).join('');
    throw new AssertionError({ message: `${how} and ${also} differ, where${text}`, actual: one, expected: other });
  };
  for (const a of values) compare(join(a, a), 'merge(a, a)', a, 'a', { a });
  for (const a of values) for (const b of values) compare(join(a, b), 'merge(a, b)', join(b, a), 'merge(b, a)', { a, b });
  for (const a of values) {
    for (const b of values) {
      for (const c of values) {
        const [left, right] = [join(join(a, b), c), join(a, join(b, c))];
        compare(left, 'merge(merge(a, b), c)', right, 'merge(a, merge(b, c))', { a, b, c });
      }
    }
  }
}

// ---------------------------------------------------------------------------------------------------------------------
// Clients

/** Returns a client of one cluster. It sends nothing before the first call. */
export function connect(nodes, given) {
  return new Client(new Exchange(nodes, options(given, 'connect', 'token', 'ca', 'timeout', 'direct')));
}

class Client {
  #seen;

  constructor(exchange, seen) {
    this._exchange = exchange;
    this.#seen = seen;
  }

  /** Returns the bucket of this name, which needs no creation. */
  bucket(name, given) {
    return new Bucket(this._exchange, this.#seen, name, options(given, 'bucket', 'merge', 'codec', 'ttl', 'consistency'));
  }

  /** Returns a client that sees its own writes, whichever node answers. */
  session(token = '') {
    return new Session(this._exchange, new Seen(token));
  }

  /** Closes idle connections. The next call opens a new one. */
  close() {
    this._exchange.close();
  }
}

class Session extends Client {
  #seen;

  constructor(exchange, seen) {
    super(exchange, seen);
    this.#seen = seen;
  }

  /** What the session has seen of the last 16 keys, as text that fits into a cookie. */
  get token() {
    return this.#seen.token();
  }
}

/** What a put may replace. It takes a context out and leaves its own, so concurrent puts do not lose track of each other's values. */
class Known {
  constructor(context, isRead = false) {
    this.contexts = context ? [context] : [];
    /** Whether the program has read a value, and not written since. */
    this.isRead = isRead;
  }

  wrote(context) {
    this.isRead = false;
    if (this.contexts.push(context) > KNOWN_CONTEXTS_MAX) this.contexts.shift();
  }
}

/** Keeps the entries that were last used. */
class Recent {
  #new = new Map();
  #old = new Map();

  get(path) {
    const known = this.#new.get(path) ?? this.#old.get(path);
    return known && this.set(path, known);
  }

  set(path, known) {
    if (this.#new.size >= KNOWN_KEYS) [this.#old, this.#new] = [this.#new, new Map()];
    this.#new.set(path, known);
    return known;
  }
}

/** What a client or session has read or written of each path. Paths that it has only put are apart, so that reads do not evict them. */
class Memory {
  #own = new Recent();
  #blind = new Recent();

  find(path) {
    return this.#own.get(path) ?? this.#blind.get(path);
  }

  blind(path) {
    return this.#blind.get(path) ?? this.#blind.set(path, new Known());
  }

  note(path, context, isRead) {
    this.#own.set(path, new Known(context, isRead));
  }

  /** Notes an update, unless the program may still put a value that stems from an earlier read. */
  updated(path, context) {
    if (!this.find(path)?.isRead) this.note(path, context);
  }
}

/**
 * The contexts of the last keys that a session has read or written, by their paths.
 *
 * A part of the token is `path=context`. A dot and the context for a put may follow, or only the dot if that is the same.
 */
class Seen extends Map {
  memory = new Memory();

  constructor(token) {
    super();
    for (const part of String(token).split('&').slice(-SESSION_KEYS)) {
      const known = /^([\w.-]+\/[\w~%-]+)=([\w-]+)(\.[\w-]*)?$/.exec(part);
      if (known) this.set(KV + known[1], known[2]); // the token may come from a cookie, so anything may stand there
      if (known?.[3]) this.memory.note(KV + known[1], known[3].slice(1) || known[2]);
    }
  }

  note(path, context) {
    this.delete(path);
    this.set(path, context);
    if (this.size > SESSION_KEYS) this.delete(this.keys().next().value);
  }

  token() {
    const parts = [...this].map(([path, context]) => {
      const forPut = this.memory.find(path)?.contexts.at(-1);
      return `${path.slice(KV.length)}=${context}${forPut ? `.${forPut === context ? '' : forPut}` : ''}`;
    });
    while (parts.join('&').length > SESSION_TOKEN_MAX) parts.shift();
    return parts.join('&');
  }
}

/** The keys of a bucket. `for await (const [key, value] of bucket)` goes through all of them. */
class Bucket {
  #exchange;
  #seen;
  #memory;
  #merge;
  #codec;
  #ttl;
  #consistency;

  constructor(exchange, seen, name, { merge, codec = 'json', ttl, consistency = '' }) {
    if (typeof name !== 'string' || !/^[\w-][\w.-]{0,63}$/.test(name)) {
      const advice = 'use 1 to 64 of a-z A-Z 0-9 _ - . and do not begin with a dot';
      throw new GrammeError(`${shown(name)} cannot name a bucket: ${advice}`);
    }
    if (merge !== undefined && typeof merge !== 'function') {
      throw new GrammeError(`the merge function of ${name} is ${shown(merge)}: give a function that takes two values`);
    }
    if (codec !== 'json' && codec !== 'bytes') {
      throw new GrammeError(`the codec of ${name} is ${shown(codec)}: write 'json' or 'bytes'`);
    }
    this.name = name;
    this.#exchange = exchange;
    this.#seen = seen;
    this.#memory = (seen ?? exchange).memory;
    this.#merge = merge;
    this.#codec = codec;
    this.#ttl = ttl;
    this.#consistency = sendable(consistency, 'consistency');
  }

  /** Returns the value of a key, or undefined. Merges several values, and writes nothing. */
  async get(key, given) {
    const { signal } = options(given, 'get', 'signal');
    return this.#handOut(key, await this.#read(key, { signal }).catch((error) => repeatable(error, () => this.get(key))));
  }

  /** Writes a value. In a bucket of mode siblings it replaces only what this client has read or written. */
  async put(key, value, given) {
    const { ttl, signal } = options(given, 'put', 'ttl', 'signal');
    return this.#put(key, this.#encode(key, value), this.#memory.find(this.#path(key)), { ttl, signal });
  }

  /** Writes a value in place of everything that the key has now, including values that this client has never read. */
  async replace(key, value, given) {
    const { ttl, signal } = options(given, 'replace', 'ttl', 'signal');
    return this.#replace(key, this.#encode(key, value), { ttl, signal });
  }

  /** Returns the value of each key, in order. */
  async getMany(keys, given) {
    const { signal } = options(given, 'getMany', 'signal');
    const all = [...keys];
    const found = await inBatches(all, (key) => this.#read(key, { signal })).catch((error) => repeatable(error, () => this.getMany(all)));
    return all.map((key, at) => this.#handOut(key, found[at]));
  }

  /** Puts several pairs of a key and a value. It is not atomic. */
  async putMany(entries, given) {
    const { ttl, signal } = options(given, 'putMany', 'ttl', 'signal');
    const all = [...entries].map(([key, value]) => [key, value, this.#memory.find(this.#path(key))]); // later reads must not count
    return writeMany(all, signal, async ([key, value, own], how) => this.#put(key, this.#encode(key, value), own, { ttl, ...how }));
  }

  /** Like `putMany`, but does a `replace` for each key. */
  async replaceMany(entries, given) {
    const { ttl, signal } = options(given, 'replaceMany', 'ttl', 'signal');
    return writeMany([...entries], signal, ([key, value], how) => this.replace(key, value, { ttl, ...how }));
  }

  /** Returns the seconds that a key's value has left. */
  async getTtl(key, given) {
    const { signal } = options(given, 'getTtl', 'signal');
    const { expires } = await this.#read(key, { method: 'HEAD', signal }).catch((error) => repeatable(error, () => this.getTtl(key)));
    return expires && Math.max(0, (Date.parse(expires) - Date.now()) / 1000);
  }

  /** Returns the value that an event of the feed gives its key. */
  valueIn({ key, values = [], large }) {
    if (large) throw new GrammeError(`the put of ${this.#place(key)} omits a large collection: ask for \`whole\``);
    const texts = values.map((one) => (one.elements ? { text: JSON.stringify(one.elements) } : one));
    return this.#merged(key, { versions: versionsOf(texts) });
  }

  /** Reads a value, or undefined, gives it to `change`, and writes and returns what that returns. */
  async update(key, change, given) {
    const { ttl, signal } = options(given, 'update', 'ttl', 'signal');
    const read = async () => {
      await this.#settings(signal);
      const found = await this.#readToChange(key, signal);
      const isCondition = (await this.#settings(signal, found.mode)).mode !== 'siblings' && !this.#merge;
      return { ...found, isCondition, remember: (context) => this.#memory.updated(this.#path(key), context) };
    };
    for (let attempt = 1; ; attempt += 1) {
      const found = await read().catch((error) => repeatable(error, () => this.update(key, change, { ttl })));
      const value = await change(found.value);
      signal?.throwIfAborted();
      try {
        return await this.#writeUpdate(key, found, value, ttl, signal);
      } catch (error) {
        await backOff(found, error, attempt, signal);
      }
    }
  }

  /** Writes a value only if the key has none. Returns whether it did. */
  async putIfAbsent(key, value, given) {
    const { ttl, signal } = options(given, 'putIfAbsent', 'ttl', 'signal');
    try {
      return await this.#write('PUT', key, { isCondition: true }, { body: this.#encode(key, value), ttl, signal, result: () => true });
    } catch (error) {
      if (!isFailedCondition(error)) throw error;
      return false;
    }
  }

  /** Writes a value only if the key has the `expected` one. Returns whether it did. */
  async compareAndSet(key, expected, value, given) {
    const { ttl, signal } = options(given, 'compareAndSet', 'ttl', 'signal');
    return this.#writeIf(key, expected, { body: this.#encode(key, value), ttl, signal });
  }

  /** Deletes a key only if it has the `expected` value. Returns whether it did. */
  async deleteIf(key, expected, given) {
    return this.#writeIf(key, expected, options(given, 'deleteIf', 'signal'));
  }

  /** Adds to the number under a key, and returns the sum. No number counts as 0. The bucket must be of mode lww. */
  async add(key, by = 1, given) {
    const { name = '', ttl = this.#ttl, signal } = options(given, 'add', 'name', 'ttl', 'signal');
    if (!Number.isSafeInteger(by)) {
      throw new GrammeError(`${shown(by)} cannot be added to ${this.#place(key)}: give a whole number`);
    }
    const headers = name === '' ? {} : { 'Idempotency-Key': sendable(name, 'name') };
    const ask = this.#ask('POST', key, headers, Buffer.alloc(0));
    const path = ask.path;
    ask.path += `?add=${by}`;
    ask.once = name === '';
    if (ttl !== undefined) ask.headers['Gramme-TTL'] = `${ttl}`;
    return this.#send(ask, signal, (answer) => {
      if (answer.status !== 200 && answer.status !== 202) throw Problem.of(answer).error(answer);
      this.#note(path, answer);
      if (answer.status === 202) {
        const text = "the addition counts, but its sum is unknown until a majority of the key's nodes is back: do not repeat it";
        throw new GrammeError(text, { kind: 'refused', outcome: 'applied', status: 202 });
      }
      const sum = readJson(answer, Number);
      if (Number.isSafeInteger(sum)) return sum;
      const text = `${this.#place(key)} is now ${answer.body}, which a number of JavaScript cannot hold`;
      throw new GrammeError(text, { kind: 'not_understood', outcome: 'applied', status: 200 });
    });
  }

  /** Deletes a key. Returns whether it had a value. A value that is written at the same time stays. */
  async delete(key, given) {
    const { signal } = options(given, 'delete', 'signal');
    const read = async () => {
      const isStrict = this.#seen || (await this.#settings(signal)).require_context;
      return isStrict ? this.#read(key, { method: 'HEAD', signal }) : {}; // the node reads the key, and deletes what it finds
    };
    const found = await read().catch((error) => repeatable(error, () => this.delete(key)));
    if (found.tag === '') return false;
    return this.#write('DELETE', key, found, { signal, result: (status) => status !== 404 });
  }

  /** Goes through all keys that begin with `prefix`, with their values, in the order of the ring. */
  async *items(given) {
    for await (const [key, entry] of this.#list('items', 1, given)) {
      const value = this.#merged(key, { context: entry.context, versions: versionsOf(entry.values) });
      if (value !== undefined) yield [key, this.#handOut(key, { value, context: entry.context })];
    }
  }

  /** Goes through all keys that begin with `prefix`, without their values. */
  async *keys(given) {
    for await (const [key] of this.#list('keys', 0, given)) yield key;
  }

  /** Yields the events of the bucket's change feed, from the saved `cursors` on. */
  async *changes(given) {
    const names = ['cursors', 'follow', 'from', 'whole', 'partitions', 'signal'];
    const { cursors, follow = true, from, whole, partitions, signal } = options(given, 'changes', ...names);
    yield* this.#exchange.events(`/v1/feed/${this.name}`, { cursors: { ...cursors }, follow, from, whole, partitions }, signal);
  }

  [Symbol.asyncIterator]() {
    return this.items();
  }

  /** Yields what the key has now, and then each new state as soon as it is written. */
  async *follow(key, given) {
    const { every = 1000, signal } = options(given, 'follow', 'every', 'signal');
    const seen = this.#seen ?? new Seen(''); // in a session, no node answers with an older state
    let [tag, givesUp] = [undefined, undefined];
    for (;;) {
      const asked = now();
      let found;
      try {
        found = await this.#read(key, { known: tag, waits: tag !== undefined && givesUp === undefined, seen, signal });
        givesUp = undefined;
      } catch (error) {
        givesUp ??= now() + FOLLOW_SILENCE;
        if (!error?.retryable || now() > givesUp) throw error;
      }
      if (found && found.tag !== tag) {
        tag = found.tag;
        yield this.#handOut(key, found);
      } else {
        await soonest([], Math.max(0, asked + every - now()), signal);
      }
    }
  }

  async #readToChange(key, signal) {
    const found = await this.#read(key, { signal });
    if (!found.collection) return found;
    const text = `${this.#place(key)} holds a ${found.collection}, which this write would turn into a string`;
    throw new GrammeError(`${text}: change it with Redis commands, or overwrite it with replace`, { kind: 'refused' });
  }

  /** `mode` is what a read has just told, while the settings may be some seconds old. */
  async #settings(signal, mode) {
    const settings = { ...(await this.#exchange.settings(this.name, signal)), ...(mode && { mode }) };
    if (this.#merge && settings.mode === 'lww') {
      throw new GrammeError(
        `the bucket ${this.name} keeps only the last value (mode=lww), so its merge function has nothing to merge: type ` +
          `\`gramme bucket set ${this.name} mode=siblings\`, or give no merge function`,
      );
    }
    return settings;
  }

  /** Returns the value that was found. From now on the program has seen it, so a put may replace it. */
  #handOut(key, { value, context }) {
    this.#memory.note(this.#path(key), context, true);
    return value;
  }

  /** `own` is what was known when the program called. Reads that have ended since then are those of other tasks. */
  async #put(key, body, own, { ttl, signal }) {
    const { mode } = await this.#settings(signal).catch((error) => repeatable(error, () => this.#put(key, body, own, { ttl })));
    if (mode === 'lww') return this.#replace(key, body, { ttl, signal });
    const known = own ?? this.#memory.blind(this.#path(key));
    const context = known.contexts.pop();
    try {
      return await this.#writeMerging(key, { context, remember: (written) => known.wrote(written) }, body, { ttl, signal });
    } catch (error) {
      // The context may be of another cluster, or of an old secret.
      if (context && hidden.get(error)?.problem === 'bad_context') return this.#put(key, body, known, { ttl, signal });
      if (context) known.contexts.push(context);
      throw error;
    }
  }

  async #replace(key, body, { ttl, signal }) {
    const look = async () => {
      const { mode, require_context: isStrict } = await this.#settings(signal);
      return isStrict || mode !== 'lww' ? this.#read(key, { method: 'HEAD', signal }) : {}; // the node replaces what it finds
    };
    const found = await look().catch((error) => repeatable(error, () => this.#replace(key, body, { ttl })));
    return this.#write('PUT', key, found, { body, ttl, signal });
  }

  /**
   * Returns what is under a key: its `value`, the `context`, and the `node` that answered, which is the best one for the write
   * that follows. `tag` is the ETag, and empty if the key has no value. `versions` has all values, as the bytes that are stored.
   * If the key still has the `known` tag, only that comes back. With `waits`, the node then waits for another state.
   */
  #read(key, how) {
    const { method = 'GET', known, waits, seen = this.#seen, signal } = how;
    const ask = this.#ask(method, key, known ? { 'If-None-Match': known } : {});
    if (waits) ask.hold(FOLLOW_WAIT);
    const least = seen?.get(ask.path);
    if (least) ask.headers['Gramme-Min'] = least;
    return this.#send(ask, signal, (answer) => {
      if (answer.status === 304) return { tag: ask.headers['If-None-Match'] };
      if (![200, 404, 409].includes(answer.status)) {
        const problem = Problem.of(answer);
        if (!least || problem.type !== 'bad_context') throw problem.error(answer);
        seen.delete(ask.path); // it is of another cluster
        return this.#read(key, how);
      }
      const context = this.#note(ask.path, answer, seen);
      const tag = answer.status === 404 ? '' : (answer.headers.etag ?? `"${context}"`); // a proxy may have dropped it
      const { 'gramme-expires': expires, 'gramme-mode': mode, 'gramme-type': collection } = answer.headers;
      const found = { context, node: answer.node, tag, expires, mode, collection };
      if (method === 'HEAD' || !tag) return found;
      const isList = answer.status === 409;
      found.versions = isList ? readJson(answer, (said) => versionsOf(said.siblings)) : [{ value: answer.body }];
      found.value = this.#merged(key, found);
      return found;
    });
  }

  /** Returns one value for all versions that were found. */
  #merged(key, found) {
    if (!found.versions) return undefined;
    let { versions } = found;
    // Writers of the same value agree.
    if (versions.length > 1) versions = [...new Map(versions.map((one) => [one.value.toString('latin1'), one])).values()];
    const values = versions.map((one) => this.#decode(key, one.value)).filter((value) => value !== null);
    if (values.length < 2) return values[0];
    if (this.#merge) return values.reduce((a, b) => this.#join(key, a, b));
    const conflict = new Conflict(
      `${this.#place(key)} has ${values.length} values: give its bucket a merge function, or resolve() this error. If the last ` +
        `value should win, write with replace(), or type \`gramme bucket set ${this.name} mode=lww\``,
      {
        bucket: this.name,
        key: textOf(bytesOf(key)),
        versions: versions.map((one) => ({ ...one, value: this.#decode(key, one.value) })),
      },
    );
    hidden.get(conflict).resolve = (value) => this.#write('PUT', key, found, { body: this.#encode(key, value) });
    throw conflict;
  }

  #join(key, a, b) {
    const merged = this.#merge(a, b);
    if (merged !== undefined && merged !== null && typeof merged.then !== 'function') return merged;
    throw new GrammeError(`the merge function returned ${shown(merged)} for ${this.#place(key)}: return the merged value`);
  }

  /** Writes a body, or deletes the key, if it has the expected value. Another write of the same value causes a retry. */
  async #writeIf(key, expected, { body, ttl, signal }) {
    const wanted = this.#decode(key, this.#encode(key, expected));
    const again = (error) => repeatable(error, () => this.#writeIf(key, expected, { body, ttl }));
    for (let attempt = 1; ; attempt += 1) {
      const read = body ? this.#readToChange(key, signal) : this.#read(key, { signal });
      const found = { ...(await read.catch(again)), isCondition: true };
      if (!isDeepStrictEqual(found.value, wanted)) return false;
      try {
        return await this.#write(body ? 'PUT' : 'DELETE', key, found, { body, ttl, signal, result: () => true });
      } catch (error) {
        await backOff(found, error, attempt, signal);
      }
    }
  }

  /** Writes what the change of an update returned. */
  async #writeUpdate(key, found, value, ttl, signal) {
    if (value === undefined || value === null) {
      const unchanged = this.#merged(key, found);
      if (isDeepStrictEqual(found.value, unchanged)) return unchanged;
      throw new GrammeError(
        `the change for ${this.#place(key)} altered the value and returned ${value}, so nothing was written: return the new ` +
          'value',
      );
    }
    const result = (body) => this.#decode(key, body); // what a read would return, also if the value had a Date
    return this.#writeMerging(key, found, this.#encode(key, value), { ttl, signal, result });
  }

  /** Writes a body, and returns `result` of it. If the key takes no further sibling, it is merged with those that are there. */
  async #writeMerging(key, found, body, { ttl, signal, result }) {
    const again = (error) => repeatable(error, () => this.#writeMerging(key, found, body, { ttl, result }));
    for (let left = MERGES_MAX - 1; ; left -= 1) {
      try {
        return await this.#write('PUT', key, found, { body, ttl, signal, result: () => result?.(body) });
      } catch (error) {
        if (!left || !this.#merge || !CROWDED.includes(hidden.get(error)?.problem)) throw error;
      }
      found = { ...(await this.#read(key, { signal }).catch(again)), remember: () => {} }; // the program has not seen these values
      if (found.value !== undefined) body = this.#encode(key, this.#join(key, this.#decode(key, body), found.value));
    }
  }

  /** Sends one write in place of what was found, and returns `result` of the status. `found.remember` takes the new context. */
  async #write(method, key, found, { body, ttl = this.#ttl, signal, result = () => undefined }) {
    const ask = this.#ask(method, key, { 'Idempotency-Key': randomUUID().replaceAll('-', '') }, body);
    if (found.context) ask.headers['Gramme-Context'] = found.context;
    if (found.isCondition) ask.headers[found.tag ? 'If-Match' : 'If-None-Match'] = found.tag || '*';
    else if (!found.context && method === 'PUT' && (await this.#settings(signal)).require_context) ask.headers['If-None-Match'] = '*';
    if (body) {
      ask.headers['Content-Type'] = this.#codec === 'json' ? 'application/json' : 'application/octet-stream';
      if (ttl !== undefined) ask.headers['Gramme-TTL'] = `${ttl}`;
    }
    const path = ask.path;
    const finish = (answer) => {
      if (answer.status !== 204 && (answer.status !== 404 || method !== 'DELETE')) throw Problem.of(answer).error(answer);
      const context = this.#note(path, answer);
      if (found.remember) found.remember(context);
      else this.#memory.note(path, context);
      return result(answer.status);
    };
    return this.#send(ask, signal, finish, found.node);
  }

  #list(place, values, given) {
    const { prefix = '', after = '', signal } = options(given, place, 'prefix', 'after', 'signal');
    const begins = quoted(bytesOf(prefix));
    const path = `${KV}${this.name}?values=${values}${begins && `&prefix=${begins}`}`;
    return this.#exchange.entries(new Ask('GET', path, {}, undefined, this.#consistency), bytesOf(after), signal);
  }

  #ask(method, key, headers, body) {
    const name = bytesOf(key);
    if (!name.length || name.length > 1024) {
      throw new GrammeError(`a key of ${this.name} has ${name.length} bytes: give 1 to 1024`);
    }
    const ask = new Ask(method, this.#path(name), headers, body, this.#consistency);
    const place = Buffer.concat([Buffer.of(this.name.length), Buffer.from(this.name), name]);
    ask.position = () => createHash('md5').update(place).digest('hex');
    return ask;
  }

  #path(key) {
    return `${KV}${this.name}/${quoted(bytesOf(key))}`;
  }

  async #send(ask, signal, finish, first) {
    try {
      return await finish(await this.#exchange.call(ask, signal, first));
    } catch (error) {
      if (!(error instanceof GrammeError)) throw error;
      ask.doubt ||= error.outcome !== 'not_applied';
      if (ask.once && ask.doubt) throw error;
      return repeatable(error, () => this.#send(ask, undefined, finish));
    }
  }

  /** Returns the context of an answer, and lets the session remember it. */
  #note(path, answer, seen = this.#seen) {
    const context = answer.headers['gramme-context'];
    if (!answer.headers['gramme-node'] || (!context && answer.status !== 404)) {
      throw notUnderstood(answer, 'it has no Gramme-Context');
    }
    if (context) seen?.note(path, context);
    return context;
  }

  #encode(key, value) {
    if (value === undefined || value === null) {
      throw new GrammeError(`${value} cannot be the value of ${this.#place(key)}, since it means that there is none: use delete`);
    }
    if (this.#codec === 'bytes') {
      if (value instanceof Uint8Array) return Buffer.from(value); // a copy, since the program may change its own meanwhile
      const advice = "give a Uint8Array, or leave out codec: 'bytes'";
      throw new GrammeError(`the value of ${this.#place(key)} is ${shown(value)}: ${advice}`);
    }
    try {
      return Buffer.from(JSON.stringify(value, storable));
    } catch (error) {
      const why = error.message.split('\n')[0];
      const advice = 'use objects, arrays, text and numbers';
      throw new GrammeError(`the value of ${this.#place(key)} cannot be written as JSON (${why}): ${advice}`);
    }
  }

  #decode(key, body) {
    if (this.#codec === 'bytes') return body;
    try {
      return parseExactly(UTF8.decode(body));
    } catch (error) {
      const begins = shown(body.subarray(0, 20).toString());
      const text = `${this.#place(key)} holds ${begins}, which is no JSON for JavaScript (${error.message}): read it with codec: 'bytes'`;
      throw new GrammeError(text, { kind: 'not_understood' });
    }
  }

  /** Names a key in an error, which may go to a log or a terminal. */
  #place(key) {
    return `${this.name}/${String(bytesOf(key)).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, encodeURIComponent)}`;
  }
}

// ---------------------------------------------------------------------------------------------------------------------
// Requests and answers

/** One request, whichever node it goes to. */
class Ask {
  /** Whether an earlier call may have applied this write. */
  doubt = false;
  /** Whether a second attempt would be a second write. */
  once = false;
  /** Tells where the key lies on the ring. */
  position = undefined;
  /** How long the node may hold its answer back, until the key changes. Such a read is no load for it. */
  held = 0;

  constructor(method, path, headers, body, consistency = '') {
    this.method = method;
    this.path = path;
    this.headers = { ...headers };
    this.body = body;
    this.writes = method !== 'GET' && method !== 'HEAD';
    const size = body?.length ?? 0;
    if (size > VALUE_USUAL && !consistency.includes('timeout')) {
      const time = Math.floor(Math.min(NODE_TIME + size / STORE_SPEED, NODE_TIME_MAX));
      consistency = [consistency.trim(), `timeout=${time}ms`].filter(Boolean).join('; ');
    }
    if (consistency) this.headers['Gramme-Consistency'] = consistency;
    const granted = /timeout=\s*(\d+)\s*(m?)s/.exec(consistency);
    const time = granted ? granted[1] * (granted[2] ? 1 : 1000) : 0;
    const longer = Math.max(0, Math.min(time, NODE_TIME_MAX) - NODE_TIME) + size / LINK_SPEED;
    /** How long a node may take: a little more than it gives itself, so that it can still say what became of it. */
    this.wait = NODE_TIME + SLACK + longer;
    /** How long a node may be silent before the client asks another as well. */
    this.patience = PATIENCE + longer;
  }

  hold(time) {
    this.headers.Prefer = `wait=${time / 1000}`;
    this.held = time;
    this.wait += time;
    this.patience += time;
  }
}

/** Why a node did not do what it was asked. */
class Problem {
  constructor(said, status) {
    const { detail, title, outcome = status < 500 ? 'not_applied' : 'maybe_applied', retryable, type } = said ?? {};
    this.text = String(detail || title || `it answered ${status}`);
    this.outcome = outcome === 'not_applied' || outcome === 'applied' ? outcome : 'maybe_applied';
    this.retryable = Boolean(retryable ?? (status === 429 || status === 503));
    this.type = String(type ?? '').split(':').at(-1);
  }

  static of(answer) {
    try {
      return new Problem(JSON.parse(answer.body), answer.status);
    } catch {
      return new Problem({}, answer.status);
    }
  }

  error(answer) {
    const outcome = answer.doubt && this.outcome === 'not_applied' ? 'maybe_applied' : this.outcome;
    const advice = answer.status === 401 ? '. A program gives it as token, or in GRAMME_TOKEN' : '';
    const kind = answer.status >= 500 && this.type !== 'quota_reached' ? 'unavailable' : 'refused';
    const error = new GrammeError(this.text + advice, { kind, outcome, status: answer.status });
    hidden.get(error).problem = this.type;
    return error;
  }
}

const isFailedCondition = (error) => hidden.get(error)?.problem === 'precondition_failed' && error.outcome === 'not_applied';

/** Pauses before the next attempt of a conditional write, or throws the error if there is to be none. */
function backOff(found, error, attempt, signal) {
  if (!found.isCondition || !isFailedCondition(error) || attempt >= CONDITIONS_MAX) throw error;
  return soonest([], Math.random() * Math.min(BACKOFF_FIRST * 2 ** (attempt - 1), BACKOFF_MAX), signal);
}

function notUnderstood(answer, why) {
  const text = `the answer of ${answer.node.url} was not understood (${why}): is it a Gramme node?`;
  const outcome = answer.ask.writes ? 'maybe_applied' : 'not_applied';
  return new GrammeError(text, { kind: 'not_understood', outcome, status: answer.status });
}

function readJson(answer, read) {
  try {
    return read(JSON.parse(answer.body));
  } catch (error) {
    throw notUnderstood(answer, error.message);
  }
}

/** Returns the values in an answer, as bytes, without those that were deleted or have expired. */
function versionsOf(siblings) {
  return siblings
    .filter(({ text, base64 }) => text !== undefined || base64 !== undefined)
    .map(({ text, base64, time = '', node = '', id = '' }) => {
      return { value: text === undefined ? Buffer.from(base64, 'base64') : Buffer.from(text), time, node, id };
    });
}

/** Makes a call for each item, 16 at a time, until one fails. Returns the results in order. */
async function inBatches(items, call) {
  const [results, errors] = [[], []];
  let next = 0;
  const work = async () => {
    while (next < items.length && errors.length === 0) {
      const at = next++;
      results[at] = await call(items[at]).catch((error) => errors.push(error));
    }
  };
  await Promise.all(Array.from({ length: 16 }, work));
  if (errors.length > 0) throw errors[0];
  return results;
}

/** Makes a write for each entry, as `inBatches` does. */
async function writeMany(entries, signal, write) {
  await inBatches(entries, (entry) => write(entry, { signal })).catch((error) => {
    if (error instanceof GrammeError && entries.length > 1) error.outcome = 'maybe_applied';
    repeatable(error, () => writeMany(entries, undefined, write));
  });
}

/** Keeps JSON.stringify from leaving out what JSON cannot hold. `this` has the value as the program gave it. */
function storable(name, value) {
  const given = this[name];
  const isLost =
    ['function', 'symbol'].includes(typeof value) ||
    (typeof value === 'number' && !Number.isFinite(value)) ||
    (value === undefined && (name === '' || Array.isArray(this))) ||
    given instanceof Map || given instanceof Set || given instanceof Promise || ArrayBuffer.isView(given);
  if (isLost) throw new TypeError(`${shown(given)} is not JSON`);
  return value;
}

/** Parses JSON, but fails instead of rounding a whole number, such as a 64-bit id, which the next write would then store. */
function parseExactly(text) {
  const value = JSON.parse(text);
  if (!/\d{16}/.test(text)) return value;
  for (const [token] of text.replace(/\\./g, '').matchAll(/"[^"]*"|\d[\d.eE+-]*/g)) {
    if (/^\d{16,}$/.test(token) && `${Number(token)}` !== token) throw new RangeError(`${token} would be rounded`);
  }
  return value;
}

const UTF8 = new TextDecoder('utf-8', { fatal: true });

/** Returns a key as bytes. See `textOf`. */
function bytesOf(key) {
  if (key instanceof Uint8Array) return Buffer.from(key);
  if (typeof key !== 'string') throw new GrammeError(`${shown(key)} cannot be a key: give text or a Uint8Array`);
  if (key.isWellFormed()) return Buffer.from(key);
  const parts = key.split(/([\udc80-\udcff])/u).map((part, at) => {
    if (!part.isWellFormed() && at % 2 === 0) throw new GrammeError(`${shown(key)} cannot be a key: it has half a character`);
    return at % 2 ? Buffer.of(part.charCodeAt(0) - 0xdc00) : Buffer.from(part);
  });
  return Buffer.concat(parts);
}

/** Returns a key as text. Each byte that is not UTF-8 becomes half a character, from which `bytesOf` gets it back. */
function textOf(key) {
  try {
    return WHOLE.decode(key);
  } catch {
    return key.toString('latin1').replace(CHARACTER, (character) => {
      if (character.length === 1) return String.fromCharCode(0xdc00 + character.charCodeAt(0));
      return Buffer.from(character, 'latin1').toString();
    });
  }
}

const WHOLE = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** The bytes of one character in UTF-8, or a byte that belongs to none. */
const CHARACTER = new RegExp(
  [
    '[\\xc2-\\xdf][\\x80-\\xbf]', '\\xe0[\\xa0-\\xbf][\\x80-\\xbf]', '[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf]{2}',
    '\\xed[\\x80-\\x9f][\\x80-\\xbf]', '\\xf0[\\x90-\\xbf][\\x80-\\xbf]{2}', '[\\xf1-\\xf3][\\x80-\\xbf]{3}',
    '\\xf4[\\x80-\\x8f][\\x80-\\xbf]{2}', '[\\x80-\\xff]',
  ].join('|'),
  'g',
);

/** Moves a key with slashes, or of dots alone, into the query. In the path a proxy would decode and normalize it. */
function target(path) {
  const [, bucket, key, query] = /^(\/v1\/kv\/[^/?]+)\/([^?]*%(?:2F|5C)[^?]*|(?:%2E)+)(?:\?(.*))?$/.exec(path) ?? [];
  return key ? `${bucket}?key=${key}${query ? `&${query}` : ''}` : path;
}

/** Encodes any bytes for a path or a query. */
function quoted(key) {
  return key.toString('latin1').replace(/[^\w~-]/g, (byte) => {
    return `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`;
  });
}

/** Returns a text that goes out as a header. */
function sendable(text, what) {
  if (typeof text === 'string' && !/[^ -~]/.test(text)) return text;
  throw new GrammeError(`${what} is ${shown(text)}, which cannot be sent: use printable ASCII`);
}

// ---------------------------------------------------------------------------------------------------------------------
// Time

const now = () => performance.now();

/**
 * Calls `then` after a time, and returns a function that prevents it. The program may have computed for so long that answers
 * wait to be read. Those are read first.
 */
function later(wait, then) {
  if (wait === Infinity) return () => {};
  let turn;
  const timer = setTimeout(() => (turn = setImmediate(then)), Math.min(Math.max(wait, 0), 2 ** 31 - 1));
  return () => {
    clearTimeout(timer);
    clearImmediate(turn);
  };
}

const heeded = new WeakMap(); // of a signal, what to call once it aborts. Many calls may share it, so it gets one listener

/** Calls `then` once the program gives up, and returns a function that prevents it. */
function onAbort(signal, then) {
  if (!signal) return () => {};
  let calls = heeded.get(signal);
  if (!calls) {
    heeded.set(signal, (calls = new Set()));
    signal.addEventListener('abort', () => calls.forEach((call) => call()), { once: true });
  }
  calls.add(then);
  return () => calls.delete(then);
}

/** Returns what the first of these promises gives, or undefined after a time. Fails if the program gives up. */
function soonest(promises, wait, signal) {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) return reject(signal.reason);
    const end = (settle) => (value) => {
      cancel();
      forget();
      settle(value);
    };
    const cancel = later(wait, end(resolve));
    const forget = onAbort(signal, () => end(reject)(signal.reason));
    for (const promise of promises) promise.then(end(resolve), end(reject));
  });
}

// ---------------------------------------------------------------------------------------------------------------------
// Nodes

/** The node at one address, and how it has answered lately. */
class Node {
  /** The member that answers at this address, once it has said so itself. */
  id = undefined;
  /** How many requests to it have not ended. */
  open = 0;
  /** How long its answers usually took when it last gave one. */
  usual = 0;
  heard = 0;
  failures = 0;
  avoidUntil = 0;

  constructor(url, agents) {
    const { protocol, hostname, port } = new URL(url);
    this.url = url;
    this.isSecure = protocol === 'https:';
    // URL leaves out the port that is usual for its scheme.
    this.at = { host: hostname.replace(/[[\]]/g, ''), port: port || (this.isSecure ? 443 : 80), agent: agents[protocol] };
  }

  /** Has other calls ask this node last, for longer after each failure. */
  avoid() {
    if (this.failures) this.avoidUntil = now() + Math.min(AVOID_FIRST * 2 ** (this.failures - 1), AVOID_MAX) + Math.random() * AVOID_JITTER;
  }

  failed() {
    if (now() >= this.avoidUntil || !this.failures) this.failures += 1; // of many calls that fail together, one counts
    this.avoid();
  }

  answered(took) {
    this.failures = 0;
    this.avoidUntil = 0;
    this.usual = 0.8 * this.usual + 0.2 * took;
    this.heard = now();
  }

  /** Returns how long a request to this node may take. A slow one is forgotten, so that the node gets others again. */
  load() {
    return (this.open + 1) * this.usual * 0.5 ** ((now() - this.heard) / SLOW_FORGOTTEN);
  }
}

/** A request to one node. It fails with Unsent or Lost. */
class Attempt {
  /** When the request began to go out, or before that, when the client began to connect. */
  begun = now();
  isSent = false;
  #isOver = false;
  #cancel = () => {};
  #fail;
  #request;

  constructor(node, ask, authorization, { doubt = false, ends = Infinity, background = false } = {}) {
    this.node = node;
    this.ask = ask;
    this.ends = ends;
    node.avoid(); // if this node has failed, one call at a time tries it again
    if (!ask.held) node.open += 1;
    const headers = { ...ask.headers, ...authorization, ...(doubt && { 'Gramme-Retry': '1' }) };
    const request = (node.isSecure ? https : http).request({ ...node.at, method: ask.method, path: target(ask.path), headers });
    this.#request = request;
    /** The head of the answer, with the rest to follow. */
    this.head = new Promise((resolve, reject) => {
      this.#fail = reject;
      request.on('response', resolve);
    });
    this.head.catch(() => {}); // whether anybody waits for it or not
    request.on('error', (error) => this.drop(this.#broken(error)));
    request.on('socket', (socket) => {
      if (background) socket.unref(); // the program may end meanwhile
      if (request.reusedSocket) return this.#sent();
      socket.on('error', () => {}); // some come when the request is over, and would end the program
      const hurry = (wait = PATIENCE) => {
        this.#limit(Math.min(wait, this.ends - now()), () => new Unsent('it did not answer in time'));
      };
      hurry(isIP(node.at.host) ? PATIENCE : Infinity); // to find out what a name means is not up to the node
      socket.once('lookup', () => hurry());
      if (node.isSecure) socket.once('connect', () => hurry());
      socket.once(node.isSecure ? 'secureConnect' : 'connect', () => this.#sent());
    });
    request.end(ask.body);
  }

  /** Reads the whole answer. */
  async answer() {
    const head = await this.head;
    const size = Number(head.headers['content-length'] ?? 0);
    if (size > ANSWER_MAX) throw new Lost(`an answer of ${size} bytes is larger than any that a node gives`);
    const wait = Math.max(this.#until() - now(), SLACK) + size / LINK_SPEED;
    this.#limit(wait, () => new Lost('the answer stopped in its middle'));
    const parts = [];
    await new Promise((resolve, reject) => {
      this.#fail = reject;
      head.on('data', (part) => parts.push(part));
      head.on('end', resolve);
      head.on('error', (error) => reject(this.#broken(error)));
    });
    this.#over();
    if (!this.#request.writableFinished) this.#request.destroy(); // the node refuses the value, and need not get the rest
    return new Answer(this, head, Buffer.concat(parts));
  }

  /** Yields the answer as it comes. A node that works sends a part in time, or says why it cannot. */
  async *parts() {
    const parts = (await this.head)[Symbol.asyncIterator]();
    let lost;
    for (;;) {
      this.#limit(2 * NODE_TIME, () => (lost = new Lost('the answer stopped in its middle')));
      const part = await parts.next().catch((error) => {
        throw lost ?? this.#broken(error);
      });
      this.#cancel(); // the program may take its time
      if (part.done) return;
      yield part.value;
    }
  }

  /** Ends the request, and closes its connection unless the whole answer was read: nobody else may get the rest. */
  drop(why = new Lost('it is no longer needed')) {
    if (this.#isOver) return;
    this.#over();
    this.#request.destroy();
    this.#fail(why);
  }

  #sent() {
    this.isSent = true;
    this.begun = now();
    const wait = this.#until() - this.begun;
    this.#limit(wait, () => new Lost(`no answer within ${wait.toFixed()} ms`));
  }

  #until() {
    return Math.min(this.begun + this.ask.wait, this.ends);
  }

  #limit(wait, why) {
    this.#cancel();
    this.#cancel = later(wait, () => this.drop(why()));
  }

  #broken(error) {
    return this.isSent ? new Lost(`the connection broke: ${cause(error)}`) : new Unsent(cause(error));
  }

  #over() {
    if (!this.#isOver && !this.ask.held) this.node.open -= 1;
    this.#isOver = true;
    this.#cancel();
  }
}

/** What a node answered. */
class Answer {
  /** Whether another attempt of the same call may have been applied. */
  doubt = false;

  constructor({ ask, node }, { statusCode, headers }, body) {
    this.ask = ask;
    this.node = node;
    this.status = statusCode;
    this.headers = headers;
    this.body = body;
  }
}

/** Returns the end of an attempt, and does not fail. */
async function ended(attempt) {
  try {
    return { attempt, answer: await attempt.answer() };
  } catch (error) {
    attempt.drop();
    return { attempt, error };
  }
}

/**
 * The nodes that a client knows, and the ring by which it chooses one.
 *
 * An attempt ends in one of three ways. Not sent: there was no connection; the client tries the next node, and the attempt
 * does not count. Lost: no whole answer came. Answered: if the node says that it serves nobody, the attempt does not count
 * either.
 *
 * If a node is silent for too long, the client asks a second node as well, and the first answer counts. The second attempt has
 * the same request id, and `Gramme-Retry: 1` if the first one may have been applied.
 */
class Exchange {
  memory = new Memory();
  #urls;
  #isLocal;
  #agents;
  #advice;
  #authorization;
  #timeout;
  #direct;
  #nodes;
  #retries = RETRIES_MAX;
  #calls = 0;
  #waiting = new Set();
  #settings = new Map();
  #asking = new Map();
  #ring = {};
  /** For each partition, those of its homes that the client can reach. */
  #homes = [];
  #isLearning = false;
  #learned = -Infinity;
  /** When to ask for the ring. Undefined before the first call: many programs make only one. */
  #learnAt = undefined;

  constructor(nodes, { token, ca, timeout = Infinity, direct = true }) {
    nodes ||= process.env.GRAMME_NODE;
    ca ||= process.env.GRAMME_CA;
    this.#authorization = authorization(token);
    const given = typeof nodes === 'object' && nodes?.[Symbol.iterator] ? [...nodes] : nodes || DEV_NODES;
    this.#isLocal = addresses(given, false).every(isLoopback);
    this.#urls = addresses(given, Boolean(ca || (this.#authorization.Authorization && !this.#isLocal)));
    this.#advice = nodes ? '' : ': start a cluster with `gramme dev`, or name a node in GRAMME_NODE';
    const kept = { keepAlive: true, timeout: IDLE_MAX };
    this.#agents = { 'http:': new http.Agent(kept) };
    const isSecure = this.#urls.some((url) => url.startsWith('https:'));
    if (isSecure) this.#agents['https:'] = new https.Agent({ ...kept, ...authority(ca) });
    this.#timeout = timeout;
    this.#direct = direct && !getFips(); // the ring goes by MD5, which some systems forbid
    this.#nodes = new Map(this.#urls.map((url) => [url, new Node(url, this.#agents)]));
  }

  close() {
    for (const agent of Object.values(this.#agents)) {
      for (const socket of Object.values(agent.freeSockets).flat()) socket.destroy();
    }
  }

  /** Sends a request until a node serves it. The client prefers `first` while that node is well. */
  async call(ask, signal, first) {
    signal?.throwIfAborted();
    if (ask.held) return this.#call(ask, signal, first); // other calls must not wait behind it
    if (this.#calls >= CALLS_MAX) await this.#turn(signal);
    else this.#calls += 1;
    try {
      return await this.#call(ask, signal, first);
    } finally {
      this.#leave();
    }
  }

  /** Lets the next call take the place of one that has ended. */
  #leave() {
    const [next] = this.#waiting;
    if (next) next();
    else this.#calls -= 1;
  }

  /** Waits until another call ends, and takes its place. */
  async #turn(signal) {
    let next;
    const turn = new Promise((resolve) => {
      next = () => {
        this.#waiting.delete(next);
        resolve(true);
      };
      this.#waiting.add(next);
    });
    try {
      await soonest([turn], Infinity, signal);
    } catch (reason) {
      if (!this.#waiting.delete(next)) this.#leave(); // the turn came at the same time
      throw reason;
    }
  }

  async #call(ask, signal, first) {
    this.#keepUp();
    const order = this.#order(ask, first);
    this.#retries = Math.min(this.#retries + 0.1, RETRIES_MAX);
    const most = this.#retries >= 1 ? ATTEMPTS_MAX : 1;
    const ends = now() + this.#timeout + ask.held;
    const running = new Map(); // attempts, each with the promise of its end
    const met = new Map(); // what failed, and the nodes where it did
    const meet = (what, { url }) => met.set(what, [...(met.get(what) ?? []), url]);
    let [reached, doubt, unserved] = [0, ask.doubt, undefined];
    const mayAsk = () => order.length > 0 && reached < most && !(ask.once && (running.size || doubt));
    try {
      while (running.size || (mayAsk() && now() < ends)) {
        const another = mayAsk();
        const [oldest] = running.keys();
        const patience = oldest?.isSent ? oldest.begun + ask.patience - now() : ask.patience;
        if (another && (!oldest || patience <= 0)) {
          for (const silent of running.keys()) {
            silent.node.failed();
            doubt ||= ask.writes;
          }
          reached += 1;
          if (reached > 1) this.#retries -= 1;
          const attempt = new Attempt(order.shift(), ask, this.#authorization, { doubt, ends });
          running.set(attempt, ended(attempt));
          continue;
        }
        const end = await soonest(running.values(), another ? patience : Infinity, signal);
        if (!end) continue;
        const { attempt, answer, error } = end;
        running.delete(attempt);
        if (error) {
          attempt.node.failed();
          meet(error.message, attempt.node);
          if (error instanceof Lost) {
            doubt ||= ask.writes;
          } else if (error instanceof Unsent) {
            if (reached > 1) this.#retries += 1;
            reached -= 1;
            this.#hurry();
          } else {
            throw error;
          }
          continue;
        }
        const problem = answer.status >= 500 || answer.status === 429 ? Problem.of(answer) : undefined;
        if (!problem?.retryable) {
          attempt.node.answered(ask.held ? attempt.node.usual : now() - attempt.begun);
          // If another node answers a write, the asked one was no home of the key, and has passed the write on.
          if (ask.writes && attempt.node.id && attempt.node.id !== answer.headers['gramme-node']) this.#hurry();
          answer.doubt = doubt;
          return answer;
        }
        attempt.node.failed();
        unserved = answer;
        meet(problem.text, attempt.node);
        if (problem.outcome !== 'not_applied') {
          doubt ||= ask.writes;
        } else if (problem.type === 'unsuitable') {
          reached -= 1; // it takes no requests at all
          this.#hurry();
        }
      }
    } finally {
      for (const attempt of running.keys()) attempt.drop();
    }
    const written = !ask.writes ? '' : doubt ? '; the write may exist, and may show up later' : '; nothing was written';
    const outcome = doubt ? 'maybe_applied' : 'not_applied';
    const why = [...met].map(([what, urls]) => `${urls.join(', ')}: ${what}`).join('; ');
    if (reached || unserved) {
      const text = `no node could serve the request (${why})${written}`;
      throw new GrammeError(text, { kind: 'unavailable', outcome, status: unserved?.status });
    }
    throw new GrammeError(`no node could be reached (${why})${written}${this.#advice}`, { kind: 'unreachable', outcome });
  }

  /** Returns the settings of a bucket; none if the user may not read them. */
  async settings(bucket, signal) {
    signal?.throwIfAborted();
    const known = this.#settings.get(bucket);
    if (now() < known?.until) return known.settings;
    if (!this.#asking.has(bucket)) {
      const asking = this.#askForSettings(bucket, known).finally(() => this.#asking.delete(bucket));
      this.#asking.set(bucket, asking);
    }
    try {
      return await soonest([this.#asking.get(bucket)], Infinity, signal);
    } catch (error) {
      // Each of the calls that wait for this gets an error of its own, since each does something else again.
      throw error instanceof GrammeError ? new GrammeError(error.message, error) : error;
    }
  }

  async #askForSettings(bucket, known) {
    let settings = known?.settings;
    try {
      const answer = await this.call(new Ask('GET', `/v1/buckets/${bucket}`));
      if (answer.status !== 200 && answer.status !== 403) throw Problem.of(answer).error(answer);
      settings = answer.status === 200 ? readJson(answer, (said) => ({ ...said })) : {};
    } catch (error) {
      if (!known) throw error;
    }
    if (this.#settings.size >= BUCKETS_MAX) this.#settings.clear();
    this.#settings.set(bucket, { until: now() + RING_AGE, settings });
    return settings;
  }

  /** Streams the keys of a list, each with its line. If a node fails, another one goes on after the last key. */
  async *entries(ask, after, signal) {
    const path = ask.path;
    let met = [];
    while (met.length < Math.max(BARREN_MAX, this.#nodes.size + 1)) {
      signal?.throwIfAborted();
      this.#keepUp();
      ask.path = after.length ? `${path}&after=${quoted(after)}` : path;
      const [node] = this.#order(ask);
      const attempt = new Attempt(node, ask, this.#authorization);
      const forget = onAbort(signal, () => attempt.drop());
      try {
        for await (const entry of lines(attempt)) {
          if (entry.problem) {
            const problem = new Problem(entry.problem, 503);
            throw problem.retryable ? new Lost(problem.text) : new GrammeError(problem.text, { kind: 'refused' });
          }
          after = entry.key === undefined ? Buffer.from(entry.key_base64, 'base64') : Buffer.from(entry.key);
          met = [];
          yield [textOf(after), entry];
          signal?.throwIfAborted();
        }
        return;
      } catch (error) {
        signal?.throwIfAborted();
        if (!(error instanceof Lost || error instanceof Unsent)) throw error;
        node.failed();
        met.push(`${node.url}: ${error.message}`);
      } finally {
        forget();
        attempt.drop();
      }
    }
    throw new GrammeError(`the list could not be finished (${met.join('; ')})`, { kind: 'unavailable' });
  }

  /** Streams a change feed. If a node fails, another one goes on from the last cursors. */
  async *events(path, request, signal) {
    let failures = [];
    while (failures.length < Math.max(BARREN_MAX, this.#nodes.size + 1)) {
      signal?.throwIfAborted();
      this.#keepUp();
      const ask = new Ask('POST', path, {}, Buffer.from(JSON.stringify(request)));
      const [node] = this.#order(ask);
      const attempt = new Attempt(node, ask, this.#authorization);
      const forget = onAbort(signal, () => attempt.drop());
      try {
        for await (const event of lines(attempt)) {
          if (event.type === 'end') return;
          if (event.type === 'problem') {
            const problem = new Problem(event.problem, 503);
            throw problem.retryable ? new Lost(problem.text) : new GrammeError(problem.text, { kind: 'refused' });
          }
          if (event.type === 'cursor') {
            request.cursors[event.partition] = event.cursor;
            failures = [];
          } else if (event.type === 'reset') {
            delete request.cursors[event.partition];
            request.from = 'start'; // until its first cursor, the partition must not skip any key
          } else if (event.key_base64 !== undefined) {
            event.key = textOf(Buffer.from(event.key_base64, 'base64'));
          }
          yield event;
          signal?.throwIfAborted();
        }
        throw new Lost('the feed broke off');
      } catch (error) {
        signal?.throwIfAborted();
        if (!(error instanceof Lost || error instanceof Unsent)) throw error;
        node.failed();
        failures.push(`${node.url}: ${error.message}`);
      } finally {
        forget();
        attempt.drop();
      }
    }
    throw new GrammeError(`the feed cannot continue (${failures.join('; ')})`, { kind: 'unavailable' });
  }

  // The choice of a node

  /** Returns all nodes in the order in which a call asks them: homes of the key first, nodes that failed last. */
  #order(ask, first) {
    let homes = [];
    if (this.#homes.length && ask.position) {
      const partition = (BigInt(`0x${ask.position()}`) * BigInt(this.#homes.length)) >> 128n;
      homes = shuffled(this.#homes[partition]);
      if (homes.length > 1 && homes[1].load() < homes[0].load()) [homes[0], homes[1]] = [homes[1], homes[0]];
    }
    const time = now();
    const every = [...new Set([...(first ? [first] : []), ...homes, ...this.#nodes.values()])];
    return [...every.filter((node) => time >= node.avoidUntil), ...every.filter((node) => time < node.avoidUntil)];
  }

  /** Has the next call ask for the ring, unless that was just done. */
  #hurry() {
    this.#learnAt = Math.min(this.#learnAt ?? Infinity, this.#learned + RING_HURRY);
  }

  /** Learns the ring from time to time. No call waits for it. */
  #keepUp() {
    if (this.#learnAt === undefined) {
      this.#learnAt = -Infinity;
    } else if (this.#direct && now() >= this.#learnAt && !this.#isLearning) {
      this.#isLearning = true;
      this.learn()
        .catch(() => {
          this.#homes = []; // the answer is not that of a node, so the client asks the named nodes
        })
        .finally(() => {
          this.#learned = now();
          this.#learnAt = this.#learned + RING_AGE;
          this.#isLearning = false;
        });
    }
  }

  /** Asks a node for the ring, and each new member whether it answers at its address. */
  async learn() {
    const known = [...this.#nodes.values()];
    const well = known.filter((node) => now() >= node.avoidUntil);
    const [teller] = shuffled(well.length ? well : known);
    const answer = await this.#askForRing(teller, this.#ring.tag);
    if (!answer) return;
    if (answer.status !== 304) {
      // A node may refuse, for example a token that it does not know. Then the client asks the named nodes.
      this.#ring = answer.status === 200 ? readJson(answer, (said) => ({ ...said })) : {};
      this.#ring.tag = answer.headers.etag;
    }
    const members = [];
    for (const member of this.#ring.members ?? []) members.push(await this.#member(member, teller, answer));
    this.#homes = (this.#ring.homes ?? []).map((homes) => homes.map((at) => members[at]).filter(Boolean));
    const reachable = members.filter(Boolean).map((node) => [node.url, node]);
    this.#nodes = new Map([...this.#urls.map((url) => [url, this.#nodes.get(url)]), ...reachable]);
  }

  /**
   * Returns the node at a member's address. Undefined if another one answers there, or nobody: the address may be for another
   * network.
   */
  async #member(member, teller, told) {
    if (!member.http || (isLoopback(member.http) && !isLoopback(teller.url))) return undefined;
    // The program has not chosen to send its token over the network in plaintext.
    if (this.#authorization.Authorization && this.#isLocal && !this.#agents['https:'] && !isLoopback(member.http)) return undefined;
    const url = `${this.#agents['https:'] ? 'https' : 'http'}://${member.http}`;
    const node = this.#nodes.get(url) ?? new Node(url, this.#agents);
    if (node.id !== member.id) {
      const answer = node === teller ? told : await this.#askForRing(node, this.#ring.tag);
      node.id = answer?.headers['gramme-node'];
    }
    return node.id === member.id ? node : undefined;
  }

  async #askForRing(node, tag) {
    const ask = new Ask('GET', '/v1/cluster/ring', tag && { 'If-None-Match': tag });
    const { answer } = await ended(new Attempt(node, ask, this.#authorization, { background: true }));
    if (!answer) node.failed();
    return answer;
  }
}

/** Yields the lines of one answer. */
async function* lines(attempt) {
  const head = await attempt.head;
  if (head.statusCode !== 200) {
    const answer = await attempt.answer();
    const problem = Problem.of(answer);
    throw problem.retryable ? new Lost(problem.text) : problem.error(answer);
  }
  attempt.node.answered(now() - attempt.begun);
  let [rest, size] = [[], 0];
  for await (const part of attempt.parts()) {
    let from = 0;
    for (let to = part.indexOf('\n'); to >= 0; to = part.indexOf('\n', from)) {
      const line = Buffer.concat([...rest, part.subarray(from, to)]);
      [rest, size, from] = [[], 0, to + 1];
      if (line.length) yield parsed(line, attempt.node);
    }
    rest.push(part.subarray(from));
    size += part.length - from;
    if (size > LINE_MAX) throw new Lost(`a line of the list is longer than ${LINE_MAX} bytes`);
  }
  if (size) throw new Lost('the list stopped within a line');
}

function parsed(line, node) {
  try {
    return JSON.parse(line);
  } catch (error) {
    throw new GrammeError(`a line of the list of ${node.url} is no JSON (${error.message})`, { kind: 'not_understood' });
  }
}

function shuffled(list) {
  const mixed = [...list];
  for (let left = mixed.length; left > 1; left -= 1) {
    const at = Math.floor(Math.random() * left);
    [mixed[at], mixed[left - 1]] = [mixed[left - 1], mixed[at]];
  }
  return mixed;
}

// ---------------------------------------------------------------------------------------------------------------------
// Addresses, tokens and certificates

/**
 * Returns the addresses as http://host:port or https://host:port. One without a scheme gets https if any other has it, or if
 * the client wants TLS and no other has http.
 */
function addresses(nodes, wantsTls) {
  if (typeof nodes !== 'string' && typeof nodes[Symbol.iterator] !== 'function') {
    throw new GrammeError(`${shown(nodes)} names no node: give addresses first, and then options`);
  }
  const given = (typeof nodes === 'string' ? nodes.split(',') : [...nodes]).map((node) => `${node}`.trim().replace(/\/+$/, ''));
  const named = given.filter(Boolean);
  if (!named.length) throw new GrammeError('no node was named: give at least one address, such as http://127.0.0.1:7400');
  const schemes = new Set(named.filter((node) => node.includes('://')).map((node) => node.split('://')[0]));
  const usual = schemes.has('https') || (wantsTls && !schemes.has('http')) ? 'https' : 'http';
  return [...new Set(named.map((node) => address(node.includes('://') ? node : `${usual}://${node}`)))];
}

function address(node) {
  const [, scheme, at] = /^([^:]*):\/\/(.*)$/s.exec(node);
  const [, host, port] = /^(\[[\da-f:.]+\]|[^:[\]]*)(?::(\d+))?$/i.exec(at) ?? [];
  let why;
  if (scheme !== 'http' && scheme !== 'https') why = `${scheme} is not spoken here`;
  else if (/[/?#@\\]|[^!-~]/.test(at)) why = 'only host and port belong there';
  else if (host === '') why = 'the host is missing';
  else if (host !== undefined && port === undefined) why = 'the port is missing';
  else if (!URL.canParse(node)) why = 'host or port is wrong';
  else return node;
  throw new GrammeError(`${shown(node)} is no node address (${why}): write http://host:port or https://host:port`);
}

/** Whether an address leads to the machine on which it is used, and to no other. */
function isLoopback(at) {
  const { hostname } = new URL(at.includes('://') ? at : `http://${at}`);
  return /^(localhost|127\.\d+\.\d+\.\d+|0\.0\.0\.0|\[::1?\])$/.test(hostname);
}

function authorization(token) {
  token ||= process.env.GRAMME_TOKEN;
  const file = process.env.GRAMME_TOKEN_FILE;
  if (!token && file) {
    try {
      token = readFileSync(file, 'utf8').trim();
    } catch (error) {
      throw new GrammeError(`the token file ${file} cannot be read (${error.message}): GRAMME_TOKEN_FILE names it`);
    }
  }
  if (!token) return {};
  if (/[^!-~]/.test(token)) {
    throw new GrammeError('the token has characters that cannot be sent: use printable ASCII without blanks');
  }
  return { Authorization: `Bearer ${token}` };
}

/** Returns how to check the certificates of nodes. */
function authority(ca) {
  if (!ca) return {};
  try {
    const certificate = readFileSync(ca);
    new X509Certificate(certificate); // fails if it is none
    // A node may have a certificate of a public authority too. This name asks for the one of its own authority.
    return { secureContext: createSecureContext({ ca: certificate }), ALPNProtocols: ['gramme-own-authority', 'http/1.1'] };
  } catch (error) {
    const why = error.syscall ? error.message : 'it holds no certificate';
    throw new GrammeError(`${ca} is no authority's certificate (${why}): give a PEM file such as ca.pem`);
  }
}

const UNKNOWN_AUTHORITY = [
  'DEPTH_ZERO_SELF_SIGNED_CERT', 'SELF_SIGNED_CERT_IN_CHAIN', 'UNABLE_TO_GET_ISSUER_CERT', 'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
];

/** Says in plain words why a connection failed. */
function cause(error) {
  const { code = '', message, rawPacket } = error.errors?.[0] ?? error; // a name may have several addresses
  if (code === 'ECONNREFUSED') return 'connection refused';
  if (code === 'ETIMEDOUT') return 'it did not answer in time';
  if (code === 'ENOTFOUND' || code === 'EAI_AGAIN') return `its name is not known here (${code})`;
  if (UNKNOWN_AUTHORITY.includes(code)) {
    return "its certificate is of an authority that is not known here: give that authority's file as ca, or in GRAMME_CA";
  }
  if (/^(ERR_TLS_CERT|CERT)_/.test(code)) return `its certificate cannot be used: ${message}`;
  if (/wrong version number|packet length too long|before secure TLS/.test(message)) {
    return 'it does not take TLS at this port: write http:// in place of https://';
  }
  if (rawPacket) return `it does not speak HTTP, and says ${shown(`${rawPacket}`.split('\r\n')[0].slice(0, 100))}`;
  if (code === 'ECONNRESET') return 'it hung up without an answer';
  return message || code;
}
