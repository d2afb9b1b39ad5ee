// Runs the cases that hold the clients of all languages equal.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';

import { connect, GrammeError } from '../gramme.mjs';
import { CASES, serve } from './serve.mjs';

const union = (a, b) => [...new Set([...a, ...b])].sort();

/** Makes the calls of a case. */
class Caller {
  constructor(given, urls) {
    const { nodes = Object.keys(urls), token, timeout_ms: timeout } = given.client ?? {};
    this.urls = urls;
    this.merge = given.merge && union;
    this.db = connect(nodes.map((name) => urls[name]), { token, timeout, direct: 'ring' in given });
    this.client = given.session ? this.db.session() : this.db;
  }

  get bucket() {
    return this.client.bucket('b', { merge: this.merge });
  }

  async make(call) {
    this.runs = 0;
    let returned;
    try {
      returned = await this[call.call](call);
    } catch (error) {
      if (!(error instanceof GrammeError)) throw error;
      this.error = error;
      assert.ok(call.fails, `${call.call} failed: ${error}`);
      this.compare(call.fails, error);
    }
    if (!call.fails) assert.deepEqual(returned ?? null, call.returns ?? null);
    else assert.equal(returned, undefined, `${call.call} should fail`);
    if (call.call === 'update') assert.equal(this.runs, call.runs ?? 1, 'how often the change ran');
  }

  compare({ says = [], versions, ...fields }, error) {
    for (const [name, value] of Object.entries(fields)) assert.equal(error[name], value, `${name} of ${error}`);
    for (const words of says) {
      const text = words.startsWith('$') ? this.urls[words.slice(1)] : words;
      assert.ok(error.message.includes(text), `${error} should say ${text}`);
    }
    if (versions) assert.deepEqual(error.versions.map((version) => version.value), versions);
  }

  get = ({ key }) => this.bucket.get(key);
  put = ({ key, value, letters, ttl }) => this.bucket.put(key, value ?? 'x'.repeat(letters), { ttl });
  replace = ({ key, value }) => this.bucket.replace(key, value);
  put_many = ({ key, value }) => this.bucket.putMany([[key, value]]);
  replace_many = ({ key, value }) => this.bucket.replaceMany([[key, value]]);
  get_many = async ({ key }) => (await this.bucket.getMany([key]))[0];
  get_ttl = ({ key }) => this.bucket.getTtl(key);
  add = ({ key, by, name }) => this.bucket.add(key, by, { name });
  delete = ({ key }) => this.bucket.delete(key);
  put_if_absent = ({ key, value, ttl }) => this.bucket.putIfAbsent(key, value, { ttl });
  compare_and_set = ({ key, expected, value }) => this.bucket.compareAndSet(key, expected, value);
  delete_if = ({ key, expected }) => this.bucket.deleteIf(key, expected);
  again = () => this.error.again();
  resolve = ({ value }) => this.error.resolve(value);
  learn = () => this.db._exchange.learn();

  update = ({ key, add }) =>
    this.bucket.update(key, (value) => {
      this.runs += 1;
      return add && union(value ?? [], [add]);
    });

  async items() {
    const items = [];
    for await (const item of this.bucket) items.push(item);
    return items;
  }

  async follow({ key, returns }) {
    const states = [];
    for await (const state of this.bucket.follow(key, { every: 0 })) {
      states.push(state ?? null);
      if (states.length === returns.length) break;
    }
    return states;
  }

  resume() {
    this.client = this.db.session(this.client.token);
  }
}

for (const name of readdirSync(CASES).filter((file) => file.endsWith('.json'))) {
  const given = JSON.parse(readFileSync(CASES + name));
  test(`${name}: ${given.what}`, async () => {
    const { urls, stop } = await serve(CASES + name);
    const caller = new Caller(given, urls);
    let differences;
    try {
      for (const call of given.calls) await caller.make(call);
    } finally {
      caller.db.close();
      differences = await stop();
    }
    assert.deepEqual(differences, []);
  });
}
