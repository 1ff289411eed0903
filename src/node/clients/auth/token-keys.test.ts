import assert from 'node:assert/strict';
import { mkdtempDisposableSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { QuorateError } from '../../../errors/interface.ts';
import { createNodeRuntime, nullLogger } from '../../../runtime/interface.ts';
import { TokenKeys } from './token-keys.ts';

test('a rotation that cannot be saved leaves the keys as they are on disk', () => {
  using folder = mkdtempDisposableSync(path.join(os.tmpdir(), 'quorate-keys-'));
  const file = path.join(folder.path, 'keys.json');
  const runtime = createNodeRuntime(nullLogger);
  const stored = TokenKeys.open(file, runtime).validKeys;
  const writeFileAtomicSync = () => {
    throw new QuorateError('DISK_FULL', 'no space left');
  };
  const keys = TokenKeys.open(file, { ...runtime, files: { ...runtime.files, writeFileAtomicSync } });
  assert.throws(() => keys.rotate(0), { code: 'DISK_FULL' });
  assert.deepEqual(keys.validKeys, stored);
});
