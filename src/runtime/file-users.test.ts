import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { findAbsentMount } from './file-users.ts';

test('a configured mount that is absent is found from the paths below it', { skip: os.type() !== 'Linux' }, (t) => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-mounts-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const table = path.join(folder, 'fstab');
  const lines = [
    'UUID=1 / ext4 defaults 0 1',
    'proc /proc proc defaults 0 0',
    '#nas:/old /absent/old nfs defaults 0 0',
    'nas:/backups\t/absent/my\\040nas/ nfs nofail 0 0',
  ];
  writeFileSync(table, lines.join('\n'));
  for (const below of ['/absent/my nas', '/absent/my nas/quorate/app']) {
    assert.equal(findAbsentMount(below, table), '/absent/my nas');
  }
  for (const other of ['/absent/my nas2', '/absent/old/app', '/absent', '/proc/self']) {
    assert.equal(findAbsentMount(other, table), undefined);
  }
  assert.equal(findAbsentMount('/absent/my nas', path.join(folder, 'missing')), undefined);
});
