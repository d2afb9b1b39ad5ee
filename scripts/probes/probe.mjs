// For redis-clients.py: prints when each cached read began and its value, or the keys of a cluster scan.

import { createRequire } from 'node:module';
import process from 'node:process';
import { setTimeout } from 'node:timers/promises';

const load = createRequire(`${process.cwd()}/`);
const [task, port] = process.argv.slice(2);
if (task === 'scan') {
  const db = new (load('ioredis').Cluster)([{ host: '127.0.0.1', port: Number(port) }]);
  await db.ping();
  for (const master of db.nodes('master')) {
    for await (const keys of master.scanStream({ match: 'bench:*', count: 1000 })) process.stdout.write(`${keys.join('\n')}\n`);
  }
  db.disconnect();
} else {
  const db = await load('redis').createClient({ url: `redis://127.0.0.1:${port}`, RESP: 3, clientSideCache: { ttl: 0 } }).connect();
  for (;;) {
    await setTimeout(20);
    process.stdout.write(`${Date.now() / 1000} ${(await db.get('cached')) ?? 0}\n`);
  }
}
