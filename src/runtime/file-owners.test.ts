import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { inheritOwner, inheritOwnerRecursively } from './file-owners.ts';
import { ScratchFolder } from './node-file-system.ts';
import { FileArchive } from './stored-files.ts';

const asRoot = { skip: process.geteuid?.() !== 0 && 'needs root' };

test('the owner of a folder gets what is in it, and nothing that links lead to', asRoot, () => {
  using home = ScratchFolder.create();
  using outside = ScratchFolder.create();
  fs.chownSync(home.path, 1234, 1234);
  fs.mkdirSync(home.file('data/inner'), { recursive: true });
  const files = [home.file('data/inner/new'), outside.file('a'), outside.file('b')];
  for (const file of files) {
    fs.writeFileSync(file, '');
  }
  fs.symlinkSync(outside.path, home.file('data/folder'));
  fs.symlinkSync(outside.file('a'), home.file('data/symbolic'));
  fs.linkSync(outside.file('b'), home.file('data/hard'));
  inheritOwnerRecursively(home.file('data'));
  inheritOwner(home.file('data/folder/a'));
  const owners = [...files, outside.path].map((file) => fs.statSync(file).uid);
  assert.deepEqual(owners, [1234, 0, 0, 0]);
});

test('the owner of a folder gets all that several archives create in it at the same time', asRoot, async () => {
  using home = ScratchFolder.create();
  fs.chownSync(home.path, 1234, 1234);
  for (let round = 0; round < 10; round += 1) {
    const root = home.file(`${round}/backups/daily`);
    await Promise.all(
      ['a', 'b', 'c', 'd'].map((name) => new FileArchive(root).create(`${name}/log/1`, Buffer.from(name))),
    );
  }
  const names = fs.readdirSync(home.path, { recursive: true, encoding: 'utf8' });
  const ofRoot = names.filter((name) => fs.statSync(home.file(name)).uid !== 1234);
  assert.equal(names.filter((name) => name.endsWith('/log/1')).length, 40);
  assert.deepEqual(ofRoot, []);
});
