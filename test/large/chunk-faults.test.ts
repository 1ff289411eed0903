/** A transaction in chunks takes effect on all nodes or on none, whenever a node is killed or its disk is full. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect } from 'quorate/client';
import { SmallDisk } from '../exhaustion/small-disk.ts';
import { command, database, GroupFixture, patientWrites, untilEqual, untilLeader } from '../failover/group-fixture.ts';
import { type DiskFault, FaultyDisk, faultyDiskMissing } from '../faults/faulty-disk.ts';
import { update } from '../replica-commands.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows, type TestScope } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { countItems, insertRows, insertRowsForIndex, runawayUpdate, slowIndex, smallChunks } from './workloads.ts';

const name = 'defaultdb';
const createTable = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT NOT NULL)';
const rows = 5_000;
const skip = faultyDiskMissing;

/** A primary with a backup, and its replica. Both have a disk that can fail. */
async function startPair(t: TestScope) {
  const fixture = new ServerFixture(t);
  const disks = { primary: new FaultyDisk(fixture.root), replica: new FaultyDisk(fixture.root) };
  const url = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const args = [smallChunks, `--backup-to=${url}`, '--backup-interval=20ms'];
  const primary = await fixture.startWith('primary', { command: disks.primary.serverCommand, args });
  const replica = await fixture.startWith('replica', { command: disks.replica.serverCommand, args: follow(primary) });
  await replica.until(name, shows(await primary.execute(name, createTable)));
  const restart = async (which: 'primary' | 'replica') => {
    await { primary, replica }[which].stop('SIGKILL');
    return await fixture.start(which, ...(which === 'primary' ? [...args, `--port=${primary.port}`] : follow(primary)));
  };
  return { primary, replica, disks, url, restart };
}

async function positionOf({ httpUrl }: ServerProcess): Promise<string> {
  await using db = await connect({ nodes: [httpUrl], database: name, user: 'admin', password: adminPassword });
  return (await db.run("INSERT INTO items VALUES (0, 'before')")).position;
}

/** The number of changes after a position, up to the row -1. */
async function countChanges({ httpUrl }: ServerProcess, after: string): Promise<number> {
  await using db = await connect({ nodes: [httpUrl], database: name, user: 'admin', password: adminPassword });
  let count = 0;
  for await (const { changes } of db.changes<{ id: number }>({ after })) {
    if (changes[0]?.after?.id === -1) {
      break;
    }
    count += changes.length;
  }
  return count;
}

interface Outcome {
  readonly primary: ServerProcess;
  readonly replica: ServerProcess;
  readonly url: string;
  /** The position before the transaction. */
  readonly before: string;
}

/** Checks that the primary, the replica, a change stream and the backup have this many rows of the transaction, and that writes go on. */
async function assertEverywhere({ primary, replica, url, before }: Outcome, expected: number): Promise<void> {
  const txId = await primary.execute(name, "INSERT INTO items VALUES (-1, 'after')");
  await replica.until(name, shows(txId));
  assert.equal(await replica.digest(name), await primary.digest(name));
  await command(primary, 'backup', 'status', '--wait');
  await command(primary, 'restore', name, '--from', url, '--as', 'restored');
  const counts = [await countItems(primary, name), await countItems(primary, 'restored')];
  assert.deepEqual([...counts, await countChanges(primary, before)], [expected + 2, expected + 2, expected]);
}

const primaryPhases: Record<string, Pick<DiskFault, 'call' | 'afterCalls'>> = {
  'before its first chunk is logged': { call: 'writeSync' },
  'before its first chunks are synced': { call: 'fdatasyncSync' },
  'between two chunks': { call: 'writeSync', afterCalls: 5 },
};

for (const [phase, fault] of Object.entries(primaryPhases)) {
  test(`a transaction has no effect if its primary is killed ${phase}`, { skip }, async (t) => {
    const pair = await startPair(t);
    const before = await positionOf(pair.primary);
    pair.disks.primary.set({ database: name, ...fault, effect: 'kill' });
    await assert.rejects(pair.primary.execute(name, insertRows(rows)));
    assert.equal(await countItems(pair.replica, name), 1);
    await assertEverywhere({ ...pair, primary: await pair.restart('primary'), before }, 0);
  });

  test(`a transaction has no effect if the log of its primary is full ${phase}`, { skip }, async (t) => {
    const pair = await startPair(t);
    const before = await positionOf(pair.primary);
    pair.disks.primary.set({ database: name, ...fault, effect: 'full' });
    await assert.rejects(pair.primary.execute(name, insertRows(rows)), { code: /DISK_FULL|IO_ERROR/ });
    pair.disks.primary.repair();
    // After a failed fsync, only a restart helps.
    const primary = fault.call === 'fdatasyncSync' ? await pair.restart('primary') : pair.primary;
    await until('writes work', () => primary.execute(name, 'DELETE FROM items WHERE 0').then(Boolean, () => false));
    await assertEverywhere({ ...pair, primary, before }, 0);
  });
}

test('a transaction has no effect if its primary is killed while it runs', { skip }, async (t) => {
  const pair = await startPair(t);
  const before = await positionOf(pair.primary);
  const failed = assert.rejects(pair.primary.execute(name, insertRows(rows), runawayUpdate));
  const { activity } = await pair.primary.client();
  await eventually(
    () => activity.progress(name),
    ([running]) => (running?.changedRows ?? 0) > rows,
  );
  const primary = await pair.restart('primary');
  await failed;
  await assertEverywhere({ ...pair, primary, before }, 0);
});

test('a transaction is whole if its primary is killed between the log and the commit', { skip }, async (t) => {
  const pair = await startPair(t);
  const before = await positionOf(pair.primary);
  const acks = { level: 'sync', acks: 1, members: [], whenShort: 'block', degradeAfterMs: 0, timeoutMs: 60_000 };
  await (await pair.primary.client()).updateDatabase(update({ database: name, acks }));
  pair.disks.replica.set({ database: name, call: 'fdatasyncSync', effect: 'hang' });
  const failed = assert.rejects(pair.primary.execute(name, insertRows(rows)));
  await pair.primary.until(name, (status) => status.ackStatus === 'waiting');
  const primary = await pair.restart('primary');
  await failed;
  pair.disks.replica.repair();
  await assertEverywhere({ ...pair, primary, before }, rows);
});

for (const [phase, fault] of Object.entries({
  ...primaryPhases,
  'between two chunks': { call: 'writeSync', afterCalls: 1 },
} as const)) {
  test(`a replica that is killed ${phase} gets the transaction afterwards`, { skip }, async (t) => {
    const pair = await startPair(t);
    const before = await positionOf(pair.primary);
    await eventually(
      () => countItems(pair.replica, name),
      (count) => count === 1,
    );
    pair.disks.replica.set({ database: name, ...fault, effect: 'kill' });
    await pair.primary.execute(name, insertRows(8 * rows));
    const countIfRunning = () => countItems(pair.replica, name).catch(() => undefined);
    assert.equal(await eventually(countIfRunning, (count) => count !== 1), undefined);
    await assertEverywhere({ ...pair, replica: await pair.restart('replica'), before }, 8 * rows);
  });
}

test('a replica that is killed while it applies a transaction shows its progress before, and applies it again', {
  skip,
}, async (t) => {
  const pair = await startPair(t);
  const before = await positionOf(pair.primary);
  await pair.primary.execute(name, slowIndex);
  await pair.primary.execute(name, insertRowsForIndex(3_000));
  const { activity } = await pair.replica.client();
  await eventually(
    () => activity.progress(name),
    ([replay]) => (replay?.appliedPercent ?? 0) > 0,
  );
  const replica = await pair.restart('replica');
  await assertEverywhere({ ...pair, replica, before }, (await countItems(pair.primary, name)) - 1);
});

test('a group abandons the transaction of a primary that is killed between two chunks', { skip }, async (t) => {
  let isFirstLife = true;
  const place = (node: string) => ({
    args: [smallChunks, ...(patientWrites().args ?? [])],
    ...(node === 'one' && isFirstLife && { command: disk.serverCommand }),
  });
  const fixture = new GroupFixture(t, undefined, place);
  const disk: FaultyDisk = new FaultyDisk(fixture.root);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], { leaseMs: 3_000 });
  disk.set({ database, call: 'writeSync', afterCalls: 12, effect: 'kill' });
  await assert.rejects(one.execute(database, insertRows(4 * rows)));
  isFirstLife = false;
  const successor = await untilLeader([two, three]);
  await successor.execute(database, insertRows(rows));
  await one.stop('SIGKILL');
  const again = await fixture.start('one', `--port=${one.port}`);
  await untilEqual([again, two, three]);
  assert.equal(await countItems(again, database), rows);
});

test('a transaction that does not fit on the disk fails, and smaller ones work', {
  skip: SmallDisk.unavailable() ?? false,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const disk = await SmallDisk.open(t, fixture.root, 32);
  const server = await fixture.startWith('server', {
    command: disk.command,
    args: ['--min-free-bytes=1MiB', smallChunks],
  });
  await server.execute(name, createTable);
  // The first exceeds the disk in SQLite's WAL, the second only with the log.
  for (const count of [200_000, 85_000]) {
    await assert.rejects(server.execute(name, insertRows(count)), { code: 'DISK_FULL' });
    await until('writes work', () => server.execute(name, insertRows(500)).then(Boolean, () => false));
  }
  assert.equal(await countItems(server, name), 1_000);
});
