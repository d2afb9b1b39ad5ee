// Compiles types.mts, which uses the types as programs do.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const tsc = fileURLToPath(new URL('../node_modules/typescript/bin/tsc', import.meta.url));
const skip = !existsSync(tsc) && 'TypeScript is missing, so types are not tested: run `npm ci` in clients/js';

test('programs in TypeScript compile, and their mistakes do not', { skip }, () => {
  const { status, stdout } = spawnSync(process.execPath, [tsc, '-p', fileURLToPath(new URL('.', import.meta.url))]);
  assert.equal(status, 0, `${stdout}`);
});
