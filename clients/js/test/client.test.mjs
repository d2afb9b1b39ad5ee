// What the cases cannot say, since it is about JavaScript: one thread for all calls, cancelled calls, and mistakes of a program.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import { after, describe, test } from 'node:test';
import { promisify } from 'node:util';

import { check, Conflict, connect, GrammeError, version } from '../gramme.mjs';

const merge = (a, b) => ({ ...a, ...b });
const wrote = { 'Gramme-Node': 'a', 'Gramme-Context': 'c' };

/** Starts a node that answers each request as `answer` says. Returns its address, and the requests that came as `seen`. */
async function start(answer, settings = () => ({ mode: 'siblings' })) {
  const seen = [];
  const server = http.createServer((request, response) => {
    if (request.url === '/v1/buckets/b') return response.end(JSON.stringify(settings(response)));
    seen.push(request);
    return answer(request, response, seen.length);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  after(() => {
    server.closeAllConnections();
    server.close();
  });
  return { url: `http://127.0.0.1:${server.address().port}`, seen };
}

/** Returns an address at which nobody listens. */
async function unused() {
  const server = net.createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address();
  await new Promise((resolve) => server.close(resolve));
  return `127.0.0.1:${port}`;
}

const lww = () => ({ mode: 'lww' });

const says = (value) => (request, response) => response.writeHead(200, { ...wrote, ETag: '"c"' }).end(JSON.stringify(value));
const keeps = (...values) => (request, response) => {
  const siblings = values.map((value) => ({ text: JSON.stringify(value) }));
  response.writeHead(409, wrote).end(JSON.stringify({ siblings }));
};
const open = ({ url }, options, more) => connect(url, { direct: false, ...more }).bucket('b', options);

describe('calls on one thread', () => {
  const numbered = (request, response, count) => {
    const isPut = request.method === 'PUT';
    response.writeHead(isPut ? 204 : 200, { ...wrote, 'Gramme-Context': `${count}` }).end(isPut ? undefined : '7');
  };
  const sent = (node) => node.seen.filter(({ method }) => method === 'PUT').map(({ headers }) => headers['gramme-context']);

  test('a put does not replace what another task reads after it was called', async () => {
    const node = await start(numbered);
    const db = connect(node.url, { direct: false });
    const bucket = db.bucket('b');
    const settings = db._exchange.settings.bind(db._exchange);
    db._exchange.settings = (name) => bucket.get('k').then(() => settings(name));
    await bucket.get('k');
    await bucket.put('k', 8);
    assert.deepEqual(sent(node), ['1']);
  });

  test('concurrent puts replace all earlier ones, so siblings do not pile up', async () => {
    const node = await start(numbered);
    const bucket = open(node);
    const twice = () => Promise.all([bucket.put('k', 8), bucket.put('k', 9)]);
    await twice().then(twice);
    assert.deepEqual(sent(node).sort(), ['1', '2', undefined, undefined]);
  });

  test('a cancelled call leaves its answer to nobody', async () => {
    const late = [];
    const came = new EventEmitter();
    const node = await start((request, response) => {
      if (request.url !== '/v1/kv/b/slow') return says(request.url)(request, response);
      late.push(response);
      return came.emit('slow');
    });
    const bucket = open(node);
    await bucket.get('first'); // its connection stays open, and the next call gets it
    const cancel = new AbortController();
    const slow = bucket.get('slow', { signal: cancel.signal });
    await once(came, 'slow');
    cancel.abort(new Error('nobody waits'));
    const next = bucket.get('next');
    says('late')(null, late[0]);
    await assert.rejects(slow, /nobody waits/);
    assert.equal(await next, '/v1/kv/b/next');
    assert.notEqual(node.seen[2].socket, node.seen[1].socket);
    assert.equal(node.seen[1].socket, node.seen[0].socket);
  });

  test('a node that answers twice does not answer the next call', async () => {
    const head = 'HTTP/1.1 200 OK\r\nGramme-Node: a\r\nGramme-Context: c\r\nContent-Length: 1\r\n\r\n';
    const server = net.createServer((socket) => {
      socket.on('error', () => {});
      socket.on('data', (asked) => {
        const [, path] = /^GET (\S+)/.exec(asked);
        if (path === '/v1/kv/b/one') socket.write(`${head}1${head}3`);
        else socket.write(`${head}2`);
      });
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const db = connect(`127.0.0.1:${server.address().port}`, { direct: false });
    assert.equal(await db.bucket('b').get('one'), 1);
    assert.equal(await db.bucket('b').get('two'), 2);
    db.close();
    server.close();
  });

  test('a program that computes for long takes an answer that came meanwhile', async () => {
    const node = await start(says('pen'));
    const child = `
      import { connect } from ${JSON.stringify(new URL('../gramme.mjs', import.meta.url))};
      const bucket = connect('${node.url}', { direct: false }).bucket('b');
      await bucket.get('k');
      const value = bucket.get('k');
      await new Promise(setImmediate);
      for (const until = performance.now() + 1600; performance.now() < until; );
      console.log(await value);`;
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', child]);
    assert.equal(stdout, 'pen\n');
    assert.equal(node.seen.length, 2);
  });

  test('many calls at once share the connections of a client, and each gets its own answer', async () => {
    let [now, most] = [0, 0];
    const node = await start((request, response) => {
      now += 1;
      most = Math.max(most, now);
      setImmediate(() => {
        now -= 1;
        says(request.url)(request, response);
      });
    });
    const bucket = open(node);
    const keys = Array.from({ length: 100 }, (_, at) => `k${at}`);
    assert.deepEqual(await Promise.all(keys.map((key) => bucket.get(key))), keys.map((key) => `/v1/kv/b/${key}`));
    assert.ok(most <= 64 && new Set(node.seen.map((request) => request.socket)).size <= 64, `${most} at once`);
  });

  test('a cancelled call that waits for its turn gives it to the next', async () => {
    const node = await start(says('pen'));
    const bucket = open(node);
    const cancel = new AbortController();
    const calls = Array.from({ length: 200 }, (_, at) => bucket.get('k', at % 2 ? { signal: cancel.signal } : {}));
    cancel.abort();
    const ends = await Promise.allSettled(calls);
    assert.deepEqual(ends.map((end) => end.value ?? end.reason.name), ends.map((_, at) => (at % 2 ? 'AbortError' : 'pen')));
    assert.deepEqual(await Promise.all(Array.from({ length: 100 }, () => bucket.get('k'))), Array(100).fill('pen'));
  });

  test('calls that wait for the same settings each repeat themselves', async () => {
    let status = 500;
    const settings = (response) => {
      response.statusCode = status;
      return {};
    };
    const bucket = open(await start((request, response) => says(request.url)(request, response), settings));
    const ends = await Promise.allSettled(['one', 'two'].map((key) => bucket.update(key, () => null)));
    status = 200;
    assert.deepEqual(await Promise.all(ends.map((end) => end.reason.again())), ['/v1/kv/b/one', '/v1/kv/b/two']);
  });
});

describe('answers', () => {
  test('a node may refuse a large value before it has read all of it', async () => {
    const problem = JSON.stringify({ detail: 'too large', outcome: 'not_applied' });
    const node = await start((request, response) => response.writeHead(413, wrote).end(problem), lww);
    const images = open(node, { codec: 'bytes' });
    for (const size of [1 << 20, 40 << 20]) {
      await assert.rejects(images.put('k', new Uint8Array(size)), { status: 413, outcome: 'not_applied' });
    }
  });

  test('bytes and keys that are no text come back as they were', async () => {
    const line = { key_base64: '/0HDvOKCAA==', values: [{ base64: '/wA=' }] };
    const node = await start((request, response) => response.writeHead(200, wrote).end(`${JSON.stringify(line)}\n`));
    const images = open(node, { codec: 'bytes' });
    const items = [];
    for await (const item of images) items.push(item);
    const [[key, value]] = items;
    assert.deepEqual([items.length, [...value]], [1, [255, 0]]);
    assert.equal(key.slice(1, 3), 'Aü');
    await images.get(key);
    await images.get(new Uint8Array([255, 0]));
    assert.deepEqual(node.seen.slice(1).map(({ url }) => url), ['/v1/kv/b/%FFA%C3%BC%E2%82%00', '/v1/kv/b/%FF%00']);
  });

  test('a conflict ends a list after the keys before it, and says where to go on', async () => {
    const line = (key, ...values) => `${JSON.stringify({ key, values: values.map((value) => ({ text: `${value}` })) })}\n`;
    const node = await start((request, response, at) => {
      response.writeHead(200, wrote).end(at === 1 ? line('ann', 1) + line('bob', 1, 2) + line('eve', 3) : line('eve', 3));
    });
    const seen = [];
    const read = async (after) => {
      for await (const item of open(node).items({ after })) seen.push(item);
    };
    const conflict = await read().catch((error) => error);
    assert.ok(conflict instanceof Conflict);
    await read(conflict.key);
    assert.deepEqual(seen, [['ann', 1], ['eve', 3]]);
    assert.equal(node.seen[1].url, '/v1/kv/b?values=1&after=bob');
  });

  test('a list that is left early, or cancelled, closes its connection', async () => {
    const line = '{"key": "ann", "values": [{"text": "1"}]}\n';
    const node = await start((request, response) => response.writeHead(200, wrote).write(line));
    const closed = async () => {
      const { socket } = node.seen.at(-1);
      if (!socket.destroyed) await once(socket, 'close');
    };
    for await (const key of open(node).keys()) {
      assert.equal(key, 'ann');
      break;
    }
    await closed();
    const cancel = new AbortController();
    const keys = open(node).keys({ signal: cancel.signal });
    await keys.next();
    const next = keys.next();
    cancel.abort();
    await assert.rejects(next, { name: 'AbortError' });
    await closed();
  });

  test('a sum that a number cannot hold is an error, and the addition counts', async () => {
    const node = await start((request, response) => response.writeHead(200, wrote).end('9007199254740993'), lww);
    await assert.rejects(open(node).add('k'), { outcome: 'applied', message: /9007199254740993/ });
  });
});

describe('mistakes of a program', () => {
  test('a change that alters the value and returns nothing is no lost update', async () => {
    const node = await start(says({ pen: 1 }));
    const change = (cart) => {
      cart.ink = 1;
    };
    const words = /b\/ann altered the value and returned undefined.*return the new/;
    await assert.rejects(open(node, { merge }).update('ann', change), words);
    assert.deepEqual(node.seen.map(({ method }) => method), ['GET']);
  });

  test('an error of the program comes out as it is, and nothing is written', async () => {
    const node = await start(keeps({ pen: 1 }, { ink: 1 }));
    const fails = () => {
      throw new RangeError('mine');
    };
    await assert.rejects(open(node, { merge: fails }).get('ann'), new RangeError('mine'));
    await assert.rejects(open(node, { merge }).update('ann', fails), new RangeError('mine'));
    await assert.rejects(open(node, { merge: () => {} }).get('ann'), /merge function returned undefined for b\/ann/);
    await assert.rejects(open(node, { merge: async () => 1 }).get('ann'), /merge function returned Promise/);
    assert.equal(node.seen.length, 4);
  });

  test('values that JSON would leave out are refused with their place before anything is sent', async () => {
    const node = await start(says(1));
    const circle = {};
    circle.circle = circle;
    const numbers = [NaN, { a: [Infinity] }, 7n];
    const objects = [new Map([[1, 2]]), { a: new Set([1]) }, Promise.resolve(1), { a: Buffer.from('a') }, () => 1, circle];
    for (const value of [null, undefined, [undefined], ...numbers, ...objects]) {
      await assert.rejects(open(node).put('ann', value), { kind: 'argument', message: /b\/ann.*(use delete|JSON)/ });
    }
    await assert.rejects(open(node, { codec: 'bytes' }).put('ann', 'text'), /b\/ann is 'text': give a Uint8Array/);
    assert.equal(node.seen.length, 0);
  });

  test('an update returns what a read would, and waits for a change that takes time', async () => {
    const node = await start((request, response) => {
      if (request.method === 'GET') return response.writeHead(404, wrote).end();
      return response.writeHead(204, wrote).end();
    });
    const change = async () => ({ at: new Date(0), note: undefined });
    assert.deepEqual(await open(node).update('ann', change), { at: '1970-01-01T00:00:00.000Z' });
  });

  test('mistakes are told before anything is sent', async () => {
    const db = connect('http://127.0.0.1:1', { direct: false });
    const bucket = db.bucket('b');
    for (const [call, words] of [
      [() => db.bucket('a/b'), /cannot name a bucket/],
      [() => db.bucket('b', { merge: {} }), /give a function/],
      [() => db.bucket('b', merge), /bucket got \[Function: merge\] for its options/],
      [() => db.bucket('b', { megre: merge }), /no option 'megre': give an object with any of merge, codec/],
      [() => db.bucket('b', { codec: 'xml' }), /'json' or 'bytes'/],
      [() => db.bucket('b', { consistency: 'r=\n' }), /printable ASCII/],
      [() => connect('a:1', { timeout: 0 }), /timeout: 0: give milliseconds/],
      [() => connect('a:1', { token: 'a\nb' }), /printable ASCII/],
      [() => connect({ token: 'a' }), /addresses first/],
      [() => connect('https://a:1', { ca: '/nowhere' }), /\/nowhere is no authority/],
      [() => connect('https://a:1', { ca: new URL(import.meta.url).pathname }), /holds no certificate/],
      [() => bucket.get(''), /0 bytes/],
      [() => bucket.get('x'.repeat(1025)), /1025 bytes/],
      [() => bucket.get(7), /give text or a Uint8Array/],
      [() => bucket.keys({ prefix: 7 }).next(), /give text or a Uint8Array/],
      [() => bucket.get('\ud83d'), /half a character/],
      [() => bucket.put('k', 1, 60), /put got 60 for its options/],
      [() => bucket.put('k', 1, { ttl: 0.5 }), /whole seconds/],
      [() => bucket.get('k', { signal: new AbortController() }), /AbortSignal/],
      [() => bucket.follow('k', { every: -1 }).next(), /milliseconds/],
      [() => bucket.add('k', 0.5), /whole number/],
      [() => bucket.add('k', 1, { name: 'ü' }), /printable ASCII/],
    ]) {
      await assert.rejects(async () => call(), { name: 'GrammeError', kind: 'argument', message: words });
    }
  });

  test('check shows samples that a merge function takes differently in another order', () => {
    check(merge, [{}, { a: 1 }, { b: 2 }]);
    const mean = (a, b) => (a[0] === b[0] ? a : [(a[0] + b[0]) / 2]);
    for (const [wrong, words] of [
      [(a, b) => [...a, ...b], /merge\(a, a\) = \[ 1, 1 \]/],
      [(a) => a, /a = \[ 1 \]\s+b = \[ 2 \]/],
      [mean, /merge\(merge\(a, b\), c\)/],
    ]) {
      assert.throws(() => check(wrong, [[1], [2]]), { name: 'AssertionError', message: words });
    }
    assert.throws(() => check(merge, Array(21).fill({})), GrammeError);
  });
});

describe('addresses and tokens', () => {
  test('addresses are taken as people write them', async () => {
    const [one, two] = [await unused(), await unused()];
    const bucket = connect(` http://${one}/, ${two},${one}`, { direct: false }).bucket('b');
    const message = new RegExp(`\\(http://${one}, http://${two}: connection refused\\)`);
    await assert.rejects(bucket.get('k'), { kind: 'unreachable', message });
    for (const [bad, why] of [
      ['redis://a:1', /redis is not spoken here/],
      ['http://a', /the port is missing/],
      ['http://:1', /the host is missing/],
      ['http://a:1/v1', /only host and port/],
      ['http://a:x', /no node address/],
      ['http://a:99999', /no node address/],
      ['http://a b:1', /only host and port/],
      [[], /no node was named/],
    ]) {
      assert.throws(() => connect(bad), { kind: 'argument', message: why });
    }
  });

  test('a whole number is never rounded', async () => {
    const holding = async (text) => open(await start((request, response) => response.writeHead(200, wrote).end(text)));
    await assert.rejects((await holding('{"id": -9007199254740993}')).update('k', (value) => value), /9007199254740993 would be rounded/);
    const exact = ['\\', '"9007199254740993', 2 ** 53, 0.12345678901234566, 1e20];
    assert.deepEqual(await (await holding(JSON.stringify(exact))).get('k'), exact);
  });

  test('a token leaves this machine in plaintext only if the program says so', async (t) => {
    const ring = { members: [{ id: 'b', http: 'b.invalid:1' }], homes: [[0]] };
    const node = await start((request, response) => response.writeHead(200, wrote).end(JSON.stringify(ring)));
    for (const [name, module] of Object.entries({ http, https })) {
      const { request } = module;
      t.mock.method(module, 'request', (to) => (to.host === '127.0.0.1' ? request(to) : assert.fail(`sent by ${name}.`)));
    }
    await assert.rejects(connect('a.invalid:1', { token: 't' }).bucket('b').get('k'), /sent by https\./);
    await assert.rejects(connect('http://a.invalid:1', { token: 't' }).bucket('b').get('k'), /sent by http\./);
    await assert.rejects(connect(node.url)._exchange.learn(), /sent by http\./);
    await connect(node.url, { token: 't' })._exchange.learn();
  });

  test('a session token is text that anybody may have changed', () => {
    const db = connect('a:1');
    const token = 'carts/ann=Ab-_1&carts/a%2Fb=Cd';
    assert.equal(db.session(token).token, token);
    assert.equal(db.session('x&carts/ann=a\r\nb&=&carts/ann&\0').token, '');
    const long = Array.from({ length: 20 }, (_, at) => `carts/${at}${'x'.repeat(500)}=c`);
    assert.ok(db.session(long.join('&')).token.length < 4000);
    assert.ok(db.session(long.join('&')).token.includes('/19x'));
  });

  test('the environment names nodes and token as for the command line', async () => {
    const node = await start(says('pen'));
    const child = `
      import { connect } from ${JSON.stringify(new URL('../gramme.mjs', import.meta.url))};
      console.log(await connect().bucket('b').get('k'));`;
    const env = { ...process.env, GRAMME_NODE: node.url, GRAMME_TOKEN: 's3cret' };
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', child], { env });
    assert.equal(stdout, 'pen\n');
    assert.equal(node.seen[0].headers.authorization, 'Bearer s3cret');
  });

  test('the client has the release of the nodes that hand it out', () => {
    const file = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');
    assert.ok(file('../../../Cargo.toml').includes(`\nversion = "${version}"\n`));
    for (const path of ['../package.json', '../../../package.json']) assert.equal(JSON.parse(file(path)).version, version, path);
  });
});
