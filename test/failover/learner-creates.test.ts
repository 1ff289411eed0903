/** A member that is a learner in the group of systemdb creates a database. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { withdrawVotes } from '../../src/cluster/interface.ts';
import { LocalCoordinator } from '../../src/cluster/local-coordinator.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import type { TestScope } from '../server-process.ts';
import { attempt, GroupFixture, patientWrites, untilEqual, untilGroup } from './group-fixture.ts';

/** `two` is a learner, as after a start from an old copy of its folder, and stays one until `one` is back. */
async function learner(t: TestScope) {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const one = await fixture.start('one', '--join');
  const before = await fixture.start('two', '--join');
  await untilGroup(one, ({ members }) => members.length === 2 && members.every((m) => !m.learner), 'systemdb');
  await untilEqual([one, before], 'systemdb');
  await before.stop('SIGKILL');
  await one.stop();
  {
    const options = { directory: path.join(fixture.root, 'coordinator'), timeoutMs: 10_000 };
    await using coordinator = await LocalCoordinator.open(options, createNodeRuntime());
    await withdrawVotes(coordinator, before.ready.nodeId);
  }
  const two = await fixture.start('two', '--join', `--port=${before.port}`);
  await untilGroup(two, ({ members }) => members.some((m) => m.name === 'two' && m.learner), 'systemdb');
  return { two, root: fixture.root, startOne: () => fixture.start('one', '--join', `--port=${one.port}`) };
}

test('a learner creates a database once it is promoted', async (t) => {
  const { two, startOne } = await learner(t);
  const client = await two.client();
  // The test must not end while a server starts, so a refusal is reported afterwards.
  const refusal = client.createDatabase({ database: 'fresh', role: '' }).then(() => undefined, String);
  const one = await startOne();
  assert.equal(await refusal, undefined);
  await two.execute('fresh', 'CREATE TABLE t (a)');
  await untilEqual([one, two], 'fresh');
});

test('a learner acknowledges no import into a database whose creation waits and then fails', async (t) => {
  const { two, root } = await learner(t);
  const file = path.join(root, 'rows.sqlite');
  {
    using db = new DatabaseSync(file);
    db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  }
  const client = await two.client();
  const refusal = { code: 'WRONG_ROLE', message: /still catching up/ };
  const [, imported] = await Promise.all([
    assert.rejects(client.createDatabase({ database: 'fresh', role: '' }), refusal),
    attempt(two, 'database', 'import', 'fresh', file),
  ]);
  assert.notEqual(imported.exitCode, 0);
  await assert.rejects(two.database('fresh'), { code: 'DATABASE_NOT_FOUND' });
});
