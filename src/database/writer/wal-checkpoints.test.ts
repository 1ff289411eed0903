import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../../errors/interface.ts';
import { createNodeRuntime, type FileHandle, type FileSystem } from '../../runtime/interface.ts';
import { SharedPositions } from './shared-positions.ts';
import { WalCheckpoints, WalFlush } from './wal-checkpoints.ts';
import type { WriterRole, WriterServices } from './writer-role.ts';

/** Files whose fsyncs end when they are told to. */
function slowFiles() {
  const syncs: PromiseWithResolvers<void>[] = [];
  let open = 0;
  const openSync = (path: string): FileHandle => {
    if (path === 'missing') {
      throw new QuorateError('IO_ERROR', 'no such file');
    }
    open += 1;
    const sync = () => {
      const ended = Promise.withResolvers<void>();
      syncs.push(ended);
      return ended.promise;
    };
    const closeSync = () => {
      open -= 1;
    };
    return { sync, closeSync } as Partial<FileHandle> as FileHandle;
  };
  const files: FileSystem = { ...createNodeRuntime().files, openSync };
  return { files, syncs, open: () => open };
}

const settled = () => new Promise((resolve) => setImmediate(resolve));

test('two databases at most flush at the same time, each once, and a failure ends only its own flush', async () => {
  const { files, syncs, open } = slowFiles();
  const failed: string[] = [];
  const flush = (name: string) => new WalFlush(files, () => failed.push(name));
  const first = flush('first');
  const second = flush('second');
  const third = flush('third');
  first.start('first');
  first.start('first');
  assert.equal(syncs.length, 1);
  second.start('second');
  third.start('third');
  assert.equal(syncs.length, 2);
  syncs[0]?.reject(new QuorateError('IO_ERROR', 'the disk has failed'));
  await settled();
  assert.deepEqual(failed, ['first']);
  assert.equal(open(), 1);
  third.start('missing');
  third.start('third');
  assert.equal(syncs.length, 3);
  first.start('first');
  assert.equal(syncs.length, 3);
  syncs[1]?.resolve();
  syncs[2]?.resolve();
  await settled();
  assert.equal(open(), 0);
});

test('a checkpoint that fails again and again on a full disk is logged once, until one succeeds', () => {
  let isFull = true;
  let attempts = 0;
  const checkpoint = () => {
    attempts += 1;
    if (isFull) {
      throw new QuorateError('DISK_FULL', 'the disk is full');
    }
    return { complete: true };
  };
  const logged: string[] = [];
  const runtime = createNodeRuntime();
  const logger = { ...runtime.logger, error: (_fields: unknown, message: string) => void logged.push(message) };
  const positions = new SharedPositions();
  const services = { runtime: { ...runtime, logger }, start: { name: 'shop' }, positions, file: () => '' };
  const role = { idleConnection: { sizeBytes: 1, hasLongWal: true, checkpoint } };
  const checkpoints = new WalCheckpoints(
    services as Partial<WriterServices> as WriterServices,
    () => role as unknown as WriterRole,
  );
  const commit = (count: number) => {
    positions.set('applied', positions.get('applied') + count);
    checkpoints.checkpointIfDue();
  };
  // The WAL is fsynced first after a failure, which this test does not need.
  const clean = () => positions.set('walIsTorn', 0);
  for (const full of [true, true, false, true]) {
    isFull = full;
    clean();
    commit(100);
  }
  assert.deepEqual([attempts, logged.length], [4, 2]);
});
