// The change feed continues from its last cursors.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';

import { connect } from '../gramme.mjs';

test('a feed that breaks off continues without the cursor of a partition that was reset', async (t) => {
  const responses = [
    [{ type: 'cursor', partition: 1, cursor: 'new' }, { type: 'reset', partition: 2 }],
    [{ type: 'delete', partition: 1, key_base64: 'YW5u' }, { type: 'end' }],
  ];
  const requests = [];
  const server = http.createServer(async (request, response) => {
    requests.push(await json(request));
    response.setHeader('Gramme-Node', 'a');
    response.end(responses.shift().map((event) => `${JSON.stringify(event)}\n`).join(''));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());

  const bucket = connect(`127.0.0.1:${server.address().port}`, { direct: false }).bucket('b');
  const seen = [];
  for await (const event of bucket.changes({ cursors: { 1: 'old', 2: 'old' }, from: 'now' })) seen.push(event.key ?? event.type);
  assert.deepEqual(seen, ['cursor', 'reset', 'ann']);
  assert.deepEqual(requests[1], { cursors: { 1: 'new' }, follow: true, from: 'start' });
});

test('batches, TTLs, and the values of events', async (t) => {
  const stored = new Map();
  const server = http.createServer(async (request, response) => {
    response.setHeader('Gramme-Node', 'a').setHeader('Gramme-Context', 'seen');
    if (request.url.startsWith('/v1/buckets/')) return response.end('{"mode": "lww"}');
    if (request.method === 'PUT') stored.set(request.url, await json(request));
    if (request.method === 'PUT' || !stored.has(request.url)) return response.writeHead(request.method === 'PUT' ? 204 : 404).end();
    return response.setHeader('Gramme-Expires', '2999-01-01T00:00:00.000Z').end(JSON.stringify(stored.get(request.url)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());

  const bucket = connect(`127.0.0.1:${server.address().port}`, { direct: false }).bucket('b');
  const numbers = Array.from({ length: 40 }, (_, number) => number);
  await bucket.putMany(numbers.map((number) => [`k${number}`, number]));
  assert.deepEqual(await bucket.getMany([...numbers.map((number) => `k${number}`), 'missing']), [...numbers, undefined]);
  assert.deepEqual([(await bucket.getTtl('k1')) > 3600, await bucket.getTtl('missing')], [true, undefined]);
  const values = [[{ text: '8' }], [{ elements: { pen: '1' } }], undefined];
  assert.deepEqual(values.map((all) => bucket.valueIn({ key: 'ann', values: all })), [8, { pen: '1' }, undefined]);
});
