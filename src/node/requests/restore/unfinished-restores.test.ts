import assert from 'node:assert/strict';
import { existsSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Life } from '../../../../test/simulation/node-life.ts';
import { TestFolder } from '../../../../test/test-database.ts';
import { BackupWorld } from '../../../backup/testing/backup-node.ts';
import { UnfinishedRestores } from '../../catalog/databases/database-filling.ts';

const dayMs = 24 * 60 * 60 * 1000;

test('an interrupted restore can be continued for a week, also after a restart, and is removed then', async () => {
  using folder = new TestFolder();
  const world = new BackupWorld();
  const open = () => new UnfinishedRestores(folder.path, world.runtime(new Life()));
  const interrupted = async (directory: string) => {
    mkdirSync(directory, { recursive: true });
    throw new Error('interrupted');
  };
  const isKept = (name: string) => existsSync(path.join(folder.path, name));
  {
    using restores = open();
    await assert.rejects(restores.run('shop', interrupted), /interrupted/);
    await world.advance(6 * dayMs);
    // A restore that takes long is not removed while it runs.
    await assert.rejects(
      restores.run('shop', async (directory) => {
        await world.advance(8 * dayMs);
        assert.equal(isKept('shop'), true);
        await interrupted(directory);
      }),
      /interrupted/,
    );
  }
  using _restarted = open();
  await world.advance(6 * dayMs);
  assert.equal(isKept('shop'), true);
  await world.advance(2 * dayMs);
  assert.equal(isKept('shop'), false);
});
