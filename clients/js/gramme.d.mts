/** The release of the client, which is that of the nodes that hand it out. */
export const version: string;

/** The name of a value. Lists have it as text, from which the client gets any bytes back, also those that are not UTF-8. */
export type Key = string | Uint8Array;

/**
 * - `unreachable`: no node could be reached.
 * - `unavailable`: no node could serve the call now.
 * - `refused`: every node would refuse it.
 * - `not_understood`: an answer or a value is not what it should be.
 * - `argument`: the program has given something that cannot be sent.
 */
export type Kind = 'unreachable' | 'unavailable' | 'refused' | 'not_understood' | 'argument';

/**
 * What became of a write.
 * - `not_applied`: it exists nowhere.
 * - `maybe_applied`: it may show up at any time.
 * - `applied`: it exists.
 */
export type Outcome = 'not_applied' | 'maybe_applied' | 'applied';

/** A call that did not succeed. Its message says what failed, where, and what to do. */
export class GrammeError extends Error {
  constructor(message: string, options?: { kind?: Kind; outcome?: Outcome; status?: number });
  readonly kind: Kind;
  readonly outcome: Outcome;
  /** The HTTP status, if a node answered. */
  readonly status: number | undefined;
  /** Whether the same call may succeed later. */
  readonly retryable: boolean;
  /**
   * Makes the call once more, and returns what it returns.
   *
   * If the call had sent a write, exactly the same write goes out again, under the same request id. The nodes make it only once,
   * also if the first one did arrive. They remember the id for 30 minutes.
   */
  again(): Promise<any>;
}

/** One of several values that a key has. */
export interface Version<V = any> {
  readonly value: V;
  /** When it was written, such as 2026-11-22T17:48:05.123Z. */
  readonly time: string;
  /** The id of the node that took the write. */
  readonly node: string;
  /** The id of the write. */
  readonly id: string;
}

/** The key has several values, and its bucket has no merge function. */
export class Conflict<V = any> extends GrammeError {
  constructor(message: string, options?: { bucket?: string; key?: string; versions?: Version<V>[] });
  readonly bucket: string;
  readonly key: string;
  /** All values of the key. */
  readonly versions: Version<V>[];
  /** Writes one value in place of these versions. */
  resolve(value: V): Promise<void>;
}

export interface ConnectOptions {
  /** The bearer token. By default the one in GRAMME_TOKEN, or in the file that GRAMME_TOKEN_FILE names. */
  token?: string | undefined;
  /**
   * A PEM file with the authority that has signed the nodes' certificates. By default GRAMME_CA, else the authorities that
   * Node.js knows. With it or a token, `10.0.0.1:7400` means `https://10.0.0.1:7400`.
   */
  ca?: string | undefined;
  /**
   * Milliseconds that a request may take; replace and update make two. By default a request ends a little after the time that the
   * nodes give themselves.
   */
  timeout?: number | undefined;
  /** Whether the client learns the ring and asks a home of each key. Otherwise it asks only the named nodes. */
  direct?: boolean | undefined;
}

/**
 * Returns a client of one cluster. It sends nothing before the first call.
 *
 * @param nodes addresses such as `http://10.0.0.1:7400`, as a list or with commas between them. They name the other nodes. By
 *   default those in the variable GRAMME_NODE, else the nodes of `gramme dev`.
 */
export function connect(nodes?: string | Iterable<string> | null, options?: ConnectOptions): Client;

/**
 * Throws an AssertionError if `merge` gives different results in different orders, and shows the first such samples.
 *
 * Clients merge values in any order, and may merge the same value twice. Give up to 20 samples.
 */
export function check<V>(merge: (a: V, b: V) => V, samples: Iterable<V>): void;

export interface BucketOptions<V> {
  /** Takes two values, and returns one that has all of both. See `check`. */
  merge?: ((a: V, b: V) => V) | undefined;
  /** Seconds that the values live; 0 is for ever. By default the bucket's setting. */
  ttl?: number | undefined;
  /** Such as `r=one; w=all`, in place of the bucket's settings. */
  consistency?: string | undefined;
}

/** A client of one cluster. `connect` makes it. */
export interface Client {
  /**
   * Returns the bucket of this name, which needs no creation. Its values are what JSON can hold, such as `Cart` for
   * `db.bucket<Cart>('carts', { merge })`.
   */
  bucket<V = any>(name: string, options?: BucketOptions<V> & { codec?: 'json' | undefined }): Bucket<V>;
  /** Returns a bucket whose values are bytes. */
  bucket(name: string, options: BucketOptions<Uint8Array> & { codec: 'bytes' }): Bucket<Uint8Array>;
  /**
   * Returns a client that sees its own writes, whichever node answers.
   *
   * Make one for each user, and keep its `token` in a cookie: `session(token)` goes on in another process.
   */
  session(token?: string): Session;
  /** Closes idle connections. The next call opens a new one. A program can also end without it. */
  close(): void;
}

/** A client that sees its own writes. `Client.session` makes it. */
export interface Session extends Client {
  /** What the session has seen of the last 16 keys, as text that fits into a cookie. */
  readonly token: string;
}

export interface CallOptions {
  /** Cancels the call, which then fails with the reason of the signal. A write that was cancelled may exist. */
  signal?: AbortSignal | undefined;
}

export interface WriteOptions extends CallOptions {
  /** Seconds that the value lives. By default as its bucket says. */
  ttl?: number | undefined;
}

export interface ListOptions extends CallOptions {
  /** What the keys begin with. */
  prefix?: Key | undefined;
  /** A key of an earlier list, such as the `key` of a Conflict that ended it. The list goes on after it. */
  after?: Key | undefined;
}

export interface FeedOptions extends CallOptions {
  /** The last saved cursor of each partition. */
  cursors?: Record<number, string> | undefined;
  /** Whether the feed goes on with new changes once it has caught up. It does by default. */
  follow?: boolean | undefined;
  /** Where a partition without a cursor begins. */
  from?: 'start' | 'now' | undefined;
  /** Whether the put of a large collection has all its elements. */
  whole?: boolean | undefined;
  /** The partitions to read, if several consumers divide them. */
  partitions?: number[] | undefined;
}

/** A value in the exact form; see docs/format/entries.md. */
export interface ExactValue {
  type: 'string' | 'hash' | 'set' | 'zset' | 'list' | 'stream';
  text?: string;
  base64?: string;
  elements?: unknown;
  expires?: string;
  content_type?: string;
  meta?: Record<string, string>;
  [other: string]: unknown;
}

/** An event of a change feed; see docs/feed.md. */
export type FeedEvent =
  | { type: 'put'; partition: number; key: string; values?: ExactValue[]; large?: true; collection?: { type: string; length: number } }
  | { type: 'delete'; partition: number; key: string }
  | { type: 'reset'; partition: number }
  | { type: 'cursor'; partition: number; cursor: string; caught_up: boolean }
  | { type: 'status'; behind: number; lag_ms: number };

/** The keys of a bucket. `Client.bucket` makes it. `for await (const [key, value] of bucket)` goes through all of them. */
export interface Bucket<V = any> extends AsyncIterable<[key: string, value: V]> {
  readonly name: string;

  /** Returns the value of a key, or undefined. Merges several values, and writes nothing. */
  get(key: Key, options?: CallOptions): Promise<V | undefined>;

  /**
   * Writes a value.
   *
   * In a bucket of mode siblings it replaces only what this client or session has read or written, and is kept beside all other
   * values. See docs/clients.md#put-and-replace.
   */
  put(key: Key, value: V, options?: WriteOptions): Promise<void>;

  /** Writes a value in place of everything that the key has now, including values that this client has never read. */
  replace(key: Key, value: V, options?: WriteOptions): Promise<void>;

  /** Returns the value of each key, in order. It reads several at a time, and fails if one read does. */
  getMany(keys: Iterable<Key>, options?: CallOptions): Promise<(V | undefined)[]>;

  /** Puts several values at a time. It is not atomic: if it fails, any of them may have been written. */
  putMany(entries: Iterable<readonly [key: Key, value: V]>, options?: WriteOptions): Promise<void>;

  /** Like `putMany`, but does a `replace` for each key. */
  replaceMany(entries: Iterable<readonly [key: Key, value: V]>, options?: WriteOptions): Promise<void>;

  /** Returns the seconds that a key's value has left, or undefined if it is missing, does not expire, or has siblings. */
  getTtl(key: Key, options?: CallOptions): Promise<number | undefined>;

  /** Returns the value that an event of the feed gives its key, as `get` would. That is undefined unless it is a put. */
  valueIn(event: FeedEvent): V | undefined;

  /**
   * Reads a value, or undefined, gives it to `change`, and writes and returns what that returns.
   *
   * If `change` returns undefined or null, nothing is written. In a bucket of mode siblings it runs exactly once: concurrent
   * updates are all kept, and the next read merges them. In a strict or lww bucket the write is conditional, and `change` runs
   * again if the key has changed meanwhile. See docs/clients.md#conditional-writes.
   */
  update(key: Key, change: (value: V | undefined) => V | Promise<V>, options?: WriteOptions): Promise<V>;
  update(
    key: Key,
    change: (value: V | undefined) => V | null | undefined | Promise<V | null | undefined>,
    options?: WriteOptions,
  ): Promise<V | undefined>;

  /** Writes a value only if the key has none. Returns whether it did. */
  putIfAbsent(key: Key, value: V, options?: WriteOptions): Promise<boolean>;

  /** Writes a value only if the key has the `expected` one. Returns whether it did. */
  compareAndSet(key: Key, expected: V, value: V, options?: WriteOptions): Promise<boolean>;

  /** Deletes a key only if it has the `expected` value. Returns whether it did. */
  deleteIf(key: Key, expected: V, options?: CallOptions): Promise<boolean>;

  /**
   * Adds to the number under a key, and returns the sum. No number counts as 0. The bucket must be of mode lww.
   *
   * If several nodes add while they cannot reach each other, each addition counts once. The client does not repeat an addition
   * that may have counted. It does so if the addition has a `name`, such as the number of an order: then the nodes recognise it
   * for 30 minutes, up to 200 of them for each key. A number that begins now lives for `ttl` seconds.
   */
  add(key: Key, by?: number, options?: WriteOptions & { name?: string | undefined }): Promise<number>;

  /** Deletes a key. Returns whether it had a value. A value that is written at the same time stays. */
  delete(key: Key, options?: CallOptions): Promise<boolean>;

  /**
   * Goes through all keys that begin with `prefix`, with their values, in the order of the ring.
   *
   * Each key comes once. If a node fails, another one goes on.
   */
  items(options?: ListOptions): AsyncGenerator<[key: string, value: V], void, undefined>;

  /** Goes through all keys that begin with `prefix`, without their values. See `items`. */
  keys(options?: ListOptions): AsyncGenerator<string, void, undefined>;

  /** Yields the events of the bucket's change feed. If a node fails, another one goes on. */
  changes(options?: FeedOptions): AsyncGenerator<FeedEvent, void, undefined>;

  /**
   * Yields what the key has now, and then each new state as soon as it is written. Of quick changes it may skip some.
   *
   * If a node fails or does not wait for changes, it asks again after a second, or after `every` milliseconds.
   */
  follow(key: Key, options?: CallOptions & { every?: number | undefined }): AsyncGenerator<V | undefined, void, undefined>;
}
