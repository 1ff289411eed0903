import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type TestContext, test } from 'node:test';
import { pretendPlatform } from '../../test/platform.ts';
import { nodeFileSystem, ScratchFolder } from './node-file-system.ts';
import { FileArchive } from './stored-files.ts';

/** Lets each fsync of a folder fail, as on Windows. */
async function refuseFolderSyncs(t: TestContext): Promise<void> {
  const refuse = (descriptor: number) => {
    if (fs.fstatSync(descriptor).isDirectory()) {
      throw Object.assign(new Error('operation not permitted'), { code: 'EPERM' });
    }
  };
  t.mock.method(fs, 'fsyncSync', refuse);
  await using handle = await fs.promises.open(import.meta.filename);
  t.mock.method(Object.getPrototypeOf(handle), 'sync', async function (this: fs.promises.FileHandle) {
    refuse(this.fd);
  });
}

const content = Buffer.from('content');

test('files are written on Windows, which cannot sync a folder', async (t) => {
  using folder = ScratchFolder.create();
  await refuseFolderSyncs(t);
  pretendPlatform(t, 'win32');
  nodeFileSystem.writeFileAtomicSync(folder.file('file'), content);
  assert.equal(await new FileArchive(folder.path).create('new/object', content), true);
  assert.deepEqual(
    [fs.readFileSync(folder.file('file')), fs.readFileSync(folder.file('new/object'))],
    [content, content],
  );
});

test('on other systems, a folder that cannot be synced is an error', async (t) => {
  using folder = ScratchFolder.create();
  await refuseFolderSyncs(t);
  pretendPlatform(t, 'linux');
  assert.throws(() => nodeFileSystem.writeFileAtomicSync(folder.file('file'), content), { code: 'IO_ERROR' });
  await assert.rejects(new FileArchive(folder.path).create('new/object', content), { code: 'EPERM' });
});

test('a sync reaches the operating system, and its failure reaches the caller', async (t) => {
  using folder = ScratchFolder.create();
  const file = folder.file('file');
  nodeFileSystem.writeFileAtomicSync(file, content);
  using handle = nodeFileSystem.openSync(file, 'read');
  const failure = Object.assign(new Error('input/output error'), { code: 'EIO' });
  const blocking = t.mock.method(fs, 'fdatasyncSync', () => {
    throw failure;
  });
  const waiting = t.mock.method(fs, 'fdatasync', (_descriptor: number, done: (error: Error) => void) => done(failure));
  assert.throws(() => handle.syncSync(), { code: 'IO_ERROR' });
  await assert.rejects(handle.sync(), { code: 'IO_ERROR' });
  const descriptors = [...blocking.mock.calls, ...waiting.mock.calls].map((call) => call.arguments[0]);
  assert.deepEqual(descriptors, [handle.descriptor, handle.descriptor]);
});

test('a file that is replaced atomically is flushed before it gets its name', (t) => {
  using folder = ScratchFolder.create();
  const file = folder.file('file');
  const sync = t.mock.method(fs, 'fsyncSync', (descriptor: number) => {
    const { ino, size } = fs.fstatSync(descriptor);
    return { ino, size, hasName: fs.existsSync(file) };
  });
  nodeFileSystem.writeFileAtomicSync(file, content);
  assert.deepEqual(sync.mock.calls[0]?.result, { ino: fs.statSync(file).ino, size: content.length, hasName: false });
});
