import assert from 'node:assert/strict';
import { mkdtempDisposableSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { nodeDefaults } from '../../../../test/node-options.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { TransactionsRequest } from '../../../proto/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { Node } from '../../startup/lifecycle/node.ts';
import { RowRecovery } from './past-rows.ts';
import { readFiles } from './read-files.ts';

const primary = { role: '', enabled: false, host: '', port: 0, database: '', username: '', password: '' } as const;

test('a reader of files reports an I/O error only if its database is still open', async () => {
  using folder = mkdtempDisposableSync(path.join(os.tmpdir(), 'quorate-read-files-'));
  const options = { ...nodeDefaults, directory: folder.path, adminPassword: 'open sesame 42' };
  await using node = await Node.open(options, createNodeRuntime());
  await node.start(undefined);
  await node.databases.create('shop', primary);
  const failing = readFiles(node.databases.get('shop'), () => Promise.reject(new QuorateError('IO_ERROR', 'EIO')));
  await assert.rejects(failing, { code: 'IO_ERROR' });

  const { signal } = new AbortController();
  using otherReaders = new DisposableStack();
  otherReaders.use(await node.pastStates.readerSlots.acquire(signal));
  otherReaders.use(await node.pastStates.readerSlots.acquire(signal));
  const request = { ...TransactionsRequest.decode(Buffer.alloc(0)), database: 'shop' };
  const waiting = new RowRecovery(node).listTransactions(request, signal);
  await node.databases.delete('shop');
  otherReaders.dispose();
  await assert.rejects(waiting, { code: 'UNAVAILABLE', message: /closed or deleted during the request/ });
});
