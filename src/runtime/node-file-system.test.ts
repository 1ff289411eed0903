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
