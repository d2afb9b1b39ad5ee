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
