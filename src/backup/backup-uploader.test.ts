import assert from 'node:assert/strict';
import { test } from 'node:test';
import { serialize } from 'node:v8';
import { RandomSource } from '../../test/random-source.ts';
import { firstSeed } from '../../test/seeds.ts';
import { fastPathsVariable } from '../runtime/interface.ts';
import { BackupUploader, StandbyBackup } from './backup-uploader.ts';
import { addBaseline, baselineState } from './baseline.ts';
import { isBaseline } from './objects.ts';
import { limitsOf } from './store-limits.ts';
import { BackupNode, BackupWorld } from './testing/backup-node.ts';
import { hashOf, type ReadBackup, readBack } from './testing/read-back.ts';

const hourMs = 60 * 60 * 1000;
const mebibyte = 1024 * 1024;

/** Checks that a restore gives exactly the committed history of this node; returns what it reads. */
async function assertComplete({ log, store }: BackupNode, world: BackupWorld): Promise<ReadBackup> {
  const reading = readBack(store);
  await world.advance(1000);
  const backup = await reading;
  const { snapshot, history, content } = backup;
  const txId = snapshot?.position.txId ?? Number.POSITIVE_INFINITY;
  assert.deepEqual(
    [...history].filter((entry) => entry[0] > txId),
    log.records.slice(txId).map((record) => [record.txId, hashOf(record)]),
  );
  assert.deepEqual(content, Buffer.from(log.content(snapshot?.position ?? log.end)));
  return backup;
}

/** Adds a baseline snapshot after a new transaction, as a primary does. */
async function takeBaseline(node: BackupNode, world: BackupWorld, afterMarker = () => {}): Promise<number> {
  const prepare = async () => {
    node.write();
    afterMarker();
    return node.log.end.txId;
  };
  const adding = addBaseline({ ...node.options(), signal: new AbortController().signal, prepare });
  const [txId] = await Promise.all([adding, world.advance(30_000)]);
  return txId;
}

test('a commit is in the backup after the interval, and an idle database causes no requests and has no timer', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  await world.advance(hourMs);
  assert.equal(node.store.requests, 0);
  node.write(3);
  await world.advance(600);
  node.write();
  assert.equal(uploader.status().exposureTransactions, 1);
  await world.advance(400);
  assert.deepEqual([uploader.status().state, uploader.status().exposureMs], ['uploading', 400]);
  await world.advance(200);
  assert.deepEqual([uploader.status().state, uploader.status().exposureMs], ['current', 0]);
  await assertComplete(node, world);
  const before = [node.store.requests, world.time.events];
  await world.advance(1000 * hourMs);
  assert.deepEqual([node.store.requests, world.time.events], before);
});

test('a new primary starts one read of recent uploads in each tick, without waiting for their answers', async (t) => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.start();
  for (let upload = 0; upload < 20; upload += 1) {
    node.write();
    await world.advance(2000);
  }
  node.crash();
  const read = node.store.read.bind(node.store);
  const ticks: number[] = [];
  t.mock.method(node.store, 'read', (key: string) =>
    key.includes('/log/') ? new Promise(() => ticks.push(world.time.events)) : read(key),
  );
  node.start();
  await world.advance(1000);
  assert.equal(ticks.length, 19);
  assert.equal(new Set(ticks).size, 19);
});

test('transactions that are not committed are not uploaded', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.start();
  node.write(2);
  await world.advance(1000);
  node.log.append(3, world.nowMs);
  node.log.commit(4);
  await world.advance(1000);
  const reading = readBack(node.store);
  await world.advance(1);
  assert.deepEqual([...(await reading).history.keys()], [3, 4]);
});

test('a restarted node continues its backup without another snapshot', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  await using _first = node.start();
  node.write(2);
  await world.advance(1000);
  node.write(2);
  await world.advance(300);
  node.crash();
  await using uploader = node.start();
  await world.advance(1000);
  node.write();
  await world.advance(1000);
  assert.equal(uploader.status().exposureTransactions, 0);
  await assertComplete(node, world);
  const snapshots = [...world.bucket.keys()].filter((key) => key.includes('/snapshot/'));
  assert.equal(snapshots.length, 2, 'one part, and the hashes');
});

test('a restarted node with a long log to upload reports the age of the rest, not the time since its start', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.start();
  node.write();
  await world.advance(1000);
  node.crash();
  node.write(4, 5 * mebibyte);
  await world.advance(hourMs);
  node.store.setFaults({ delayMs: 1000 });
  const uploader = node.start();
  while (uploader.status().exposureTransactions > 2) {
    await world.advance(100);
  }
  assert.equal(uploader.status().exposureTransactions, 2);
  assert.ok(uploader.status().exposureMs >= hourMs);
  await world.advance(60_000);
  assert.equal(uploader.status().exposureMs, 0);
});

test('two nodes that upload at the same time write one history, without repeating transactions', async () => {
  const world = new BackupWorld();
  const one = new BackupNode(world);
  const other = new BackupNode(world);
  one.write(2);
  other.log.follow(one.log);
  one.start();
  other.start();
  for (let round = 0; round < 20; round += 1) {
    one.write();
    other.log.follow(one.log);
    await world.advance(300);
  }
  await world.advance(2000);
  const { chain } = await assertComplete(one, world);
  const runs = chain.logs.flatMap((log) => log.runs);
  assert.deepEqual(
    runs.slice(1).map(({ after }) => after.txId),
    runs.slice(0, -1).map(({ end }) => end.txId),
  );
});

test('after a failover, the backup continues from the fork point and keeps what was dropped', async () => {
  const world = new BackupWorld();
  const old = new BackupNode(world);
  const next = new BackupNode(world);
  old.start();
  old.write(5);
  await world.advance(1000);
  old.write(5);
  next.log.follow(old.log, 7);
  await world.advance(1000);
  const dropped = old.log.records.slice(7).map(hashOf);
  old.crash();
  next.start();
  next.log.lead(2, world.nowMs);
  await world.advance(5000);
  const { all, history } = await assertComplete(next, world);
  assert.ok(dropped.every((hash) => all.has(hash) && ![...history.values()].includes(hash)));
});

test('a snapshot whose transactions a failover drops during its upload does not become part of the backup', async () => {
  for (const newTransactions of [0, 5]) {
    const world = new BackupWorld();
    const node = new BackupNode(world);
    const next = new BackupNode(world);
    node.write(5);
    next.log.follow(node.log, 3);
    node.store.setFaults({ delayMs: 10_000 });
    node.start();
    await world.advance(20_000);
    next.log.lead(2, world.nowMs);
    next.write(newTransactions);
    node.log.follow(next.log);
    await world.advance(600_000);
    node.store.setFaults({});
    const { chain } = await assertComplete(node, world);
    assert.deepEqual(
      chain.snapshots.map(({ position }) => position.term),
      [2],
    );
  }
});

test('an old copy of the database damages nothing, and reports the conflict until it has the same history again', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const copy = new BackupNode(world);
  node.start();
  node.write(3);
  copy.log.follow(node.log);
  copy.log.role = 'primary';
  await world.advance(1000);
  node.write(3);
  await world.advance(1000);
  const uploader = copy.start();
  copy.write(5, 20);
  await world.advance(10_000);
  const { state, lastError } = uploader.status();
  assert.deepEqual([state, lastError?.code], ['conflict', 'BACKUP_CONFLICT']);
  assert.equal(copy.log.kept.size, 0);
  await assertComplete(node, world);
  copy.log.follow(node.log);
  await world.advance(10_000);
  assert.equal(uploader.status().state, 'current');
});

test('an old copy that has written more than the database still adds nothing to its backup', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const copy = new BackupNode(world);
  node.start();
  node.write(3);
  copy.log.follow(node.log);
  copy.log.role = 'primary';
  await world.advance(1000);
  copy.write(100);
  await world.advance(1000);
  node.write(3);
  await world.advance(1000);
  copy.log.dropBefore(50);
  const uploader = copy.start();
  copy.write();
  await world.advance(10_000);
  assert.equal(uploader.status().state, 'conflict');
  node.write(3);
  await world.advance(1000);
  assert.equal(node.uploader?.status().state, 'current');
  await assertComplete(node, world);
});

test('a replica that is behind the backup waits', async () => {
  const world = new BackupWorld();
  const primary = new BackupNode(world);
  const replica = new BackupNode(world);
  primary.start();
  primary.write(5);
  await world.advance(1000);
  replica.log.follow(primary.log, 3);
  const uploader = replica.start();
  await world.advance(10_000);
  assert.deepEqual([uploader.status().state, uploader.status().exposureTransactions], ['standby', 0]);
  assert.deepEqual([...replica.log.kept.values()], [4]);
  primary.crash();
  primary.write(2);
  replica.log.follow(primary.log);
  await world.advance(2000);
  await assertComplete(replica, world);
});

test('when the log was deleted before it could be uploaded, a new snapshot closes the gap at once', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.write(5);
  await world.advance(1000);
  node.store.setFaults({ errorRate: 1 });
  node.write(10);
  await world.advance(60_000);
  assert.equal(uploader.status().state, 'retrying');
  assert.equal([...node.log.kept.values()][0], 6);
  assert.ok(uploader.status().exposureMs >= 59_000);
  node.log.dropBefore(10);
  node.store.setFaults({});
  node.write(2);
  await world.advance(60_000);
  assert.equal(uploader.status().exposureTransactions, 0);
  const { chain } = await assertComplete(node, world);
  assert.deepEqual(
    chain.snapshots.map(({ position }) => position.txId),
    [5, 17],
  );
});

test('a replica that applies its log later is backed up, too', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.log.unapplied = 3;
  node.write(5);
  const uploader = node.start();
  await world.advance(10_000);
  assert.equal(uploader.status().state, 'current');
  const { chain } = await assertComplete(node, world);
  assert.deepEqual(
    chain.snapshots.map(({ position }) => position.txId),
    [2],
  );
});

test('an upload that fails after a gap does not make the snapshot useless that has begun', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.write();
  let snapshots = 0;
  const acquire = async () => {
    snapshots += 1;
    const lease = await node.log.acquire();
    node.store.setFaults({ errorRate: 1 });
    node.write();
    return lease;
  };
  await using uploader = new BackupUploader({ ...node.options(), snapshots: { acquire } });
  await world.advance(1000);
  node.store.setFaults({});
  await world.advance(100_000);
  node.store.setFaults({});
  await world.advance(100_000);
  assert.deepEqual([snapshots, uploader.status().state], [1, 'current']);
});

test('many databases that begin their backups at once upload only a few snapshots at the same time', async () => {
  const world = new BackupWorld();
  const { store } = new BackupNode(world);
  store.setFaults({ delayMs: 1000 });
  let leases = 0;
  let mostLeases = 0;
  const uploaders = Array.from({ length: 30 }, (_, index) => {
    const node = new BackupNode(world);
    node.write();
    const acquire = async () => {
      leases += 1;
      mostLeases = Math.max(mostLeases, leases);
      const lease = await node.log.acquire();
      const release = () => {
        leases -= 1;
      };
      return { ...lease, [Symbol.dispose]: release };
    };
    return new BackupUploader({ ...node.options(), database: `shop-${index}`, store, snapshots: { acquire } });
  });
  await world.advance(1000);
  await uploaders[29]?.[Symbol.asyncDispose]();
  await world.advance(200_000);
  assert.deepEqual(new Set(uploaders.slice(0, 29).map((uploader) => uploader.status().state)), new Set(['current']));
  assert.deepEqual([leases, mostLeases], [0, 4]);
});

test('after its newest objects were damaged, the backup is completed again', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.start();
  node.write(3);
  await world.advance(1000);
  for (let round = 0; round < 3; round += 1) {
    node.write();
    await world.advance(1000);
  }
  node.crash();
  const newest = (kind: string) =>
    [...world.bucket.keys()]
      .filter((key) => key.includes(kind))
      .sort()
      .at(-1) ?? '';
  for (const key of [newest('/log/'), newest('/manifest/')]) {
    world.bucket.set(key, serialize({ header: {}, body: new Uint8Array() }));
  }
  const uploader = node.start();
  await world.advance(10_000);
  node.write();
  await world.advance(10_000);
  assert.deepEqual([uploader.status().state, uploader.status().exposureTransactions], ['current', 0]);
  assert.deepEqual(node.warnings, ['uploads in the backup are damaged; replacing them']);
  await assertComplete(node, world);
});

test('parts that have not changed since the last snapshot are not uploaded again', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world, { snapshotIntervalMs: hourMs });
  node.log.content = ({ txId }) => Buffer.concat([Buffer.alloc(17 * mebibyte, 'a'), Buffer.from(`${txId}`)]);
  node.start();
  node.write();
  await world.advance(2 * hourMs);
  node.write();
  await world.advance(hourMs);
  await assertComplete(node, world);
  const parts = [...world.bucket.keys()].filter((key) => /snapshot\/.*\/\d+$/.test(key));
  assert.deepEqual(
    parts.map((key) => key.split('/').at(-1)),
    ['000000', '000001', '000002', '000002'],
  );
});

test('a snapshot with damaged parts is replaced by a complete one, even if the database is idle', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.write();
  await world.advance(1000);
  for (const key of [...world.bucket.keys()].filter((one) => /snapshot\/.*\/\d+$/.test(one))) {
    world.bucket.delete(key);
  }
  await takeBaseline(node, world);
  await Promise.all([uploader.reload(1000), world.advance(1000)]);
  await assertComplete(node, world);
  const before = node.store.requests;
  await world.advance(1000 * hourMs);
  assert.equal(node.store.requests, before, 'it is replaced once');
});

test('a baseline of the primary survives the snapshots of the replica that uploads, and so does the snapshot before it', async () => {
  const world = new BackupWorld();
  const primary = new BackupNode(world);
  const replica = new BackupNode(world, { snapshotIntervalMs: hourMs });
  primary.log.content = () => Buffer.from('rows that never reached the log');
  const replicate = () => replica.log.follow(primary.log);
  primary.write();
  replicate();
  replica.start();
  await world.advance(2 * hourMs);
  // The marker makes a snapshot of the replica due, which gets into the backup first.
  const first = await takeBaseline(primary, world, replicate);
  assert.equal((await assertComplete(primary, world)).snapshot?.position.txId, first);
  const second = await takeBaseline(primary, world, replicate);

  await world.advance(2 * hourMs);
  primary.write();
  replicate();
  await world.advance(hourMs);
  const { chain } = await assertComplete(replica, world);
  assert.deepEqual(
    chain.snapshots.map((snapshot) => [snapshot.position.txId, isBaseline(snapshot)]),
    [
      [1, false],
      [first - 1, false],
      [first, true],
      [second, true],
      [second + 1, false],
    ],
  );
});

test('a backup that begins under a primary of an earlier version needs one baseline, also if that leaves the retention time', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world, { snapshotIntervalMs: hourMs, retentionMs: 2 * hourMs });
  const state = async () => {
    const reading = baselineState({ ...node.options(), signal: new AbortController().signal });
    await world.advance(1000);
    return await reading;
  };
  assert.equal(await state(), 'empty');
  node.uploader = new BackupUploader({ ...node.options(), isLogAudited: () => false });
  node.write();
  await world.advance(1000);
  assert.equal(await state(), 'missing');
  await takeBaseline(node, world);
  for (let round = 0; round < 4; round += 1) {
    await world.advance(2 * hourMs);
    node.write();
  }
  await world.advance(1000);
  assert.equal((await assertComplete(node, world)).chain.snapshots.some(isBaseline), false);
  assert.equal(await state(), 'present');
});

test('many small uploads become few objects, and old ones are deleted an hour later', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.start();
  for (let round = 0; round < 900; round += 1) {
    node.write();
    await world.advance(10_000);
  }
  const { chain } = await assertComplete(node, world);
  assert.ok(chain.logs.length < 80);
  const uploads = [...world.bucket.keys()].flatMap((key) => /log\/(\d+)/.exec(key)?.[1] ?? []);
  assert.ok(uploads.length > 360 && uploads.length < 800, `${uploads.length} of 900 uploads`);
});

test('a database with few writes leaves few uploads for its next primary to read, and a busy one writes few manifests', async () => {
  const manifestsAfter70Uploads = async (pauseMs: number) => {
    const world = new BackupWorld();
    const node = new BackupNode(world, { intervalMs: 100 });
    node.start();
    for (let round = 0; round < 70; round += 1) {
      node.write();
      await world.advance(pauseMs);
    }
    await world.advance(5000);
    await assertComplete(node, world);
    return [...world.bucket.keys()].filter((key) => key.includes('/manifest/')).length;
  };
  assert.equal(await manifestsAfter70Uploads(6000), 5, 'one for the snapshot, and one for every 17 uploads');
  assert.equal(await manifestsAfter70Uploads(400), 2, 'one for the snapshot, and one after 65 uploads');
});

async function nodeWithUploads(count: number, sizeBytes: number) {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.write();
  await world.advance(5_000);
  for (let round = 1; round < count; round += 1) {
    node.write(1, sizeBytes);
    await world.advance(2_000);
  }
  /** Returns whether the call has ended within a second. */
  const mergeUploads = async () => {
    let hasEnded = false;
    void uploader.mergeUploads().then(() => {
      hasEnded = true;
    });
    await world.advance(1_000);
    return hasEnded;
  };
  const hasMerged = () => [...world.bucket.keys()].some((key) => key.includes('/merged/'));
  return { world, node, mergeUploads, hasMerged };
}

const earlyMerges = [
  { uploads: 'many small ones', count: 10, sizeBytes: 100, isMerged: true },
  { uploads: 'few ones', count: 4, sizeBytes: 100, isMerged: false },
  { uploads: 'large ones', count: 10, sizeBytes: mebibyte / 4, isMerged: false },
];

for (const { uploads, count, sizeBytes, isMerged } of earlyMerges) {
  test(`an early merge of uploads ${isMerged ? 'takes' : 'leaves'} ${uploads}, and needs little memory`, async () => {
    const { world, node, mergeUploads, hasMerged } = await nodeWithUploads(count, sizeBytes);
    const usedByOthers = await limitsOf(node.store).log.acquire(60 * mebibyte);
    assert.equal(await mergeUploads(), true);
    assert.equal(hasMerged(), isMerged);
    usedByOthers[Symbol.dispose]();
    await assertComplete(node, world);
  });
}

test('an early merge that fails does not wait for its next attempt', async (t) => {
  const { node, mergeUploads, hasMerged } = await nodeWithUploads(10, 100);
  const create = t.mock.method(node.store, 'create', () => Promise.reject(new Error('refused')));
  assert.deepEqual([await mergeUploads(), await mergeUploads(), hasMerged()], [true, true, false]);
  assert.equal(create.mock.callCount(), 1);
});

test('merging uploads from memory, also early, gives the same backup as reading them back, with fewer requests', async (t) => {
  const env = { ...process.env };
  t.mock.property(process, 'env', env);
  const backUp = async (fastPathsOff: string, { mergesEarly = false } = {}) => {
    env[fastPathsVariable] = fastPathsOff;
    const random = new RandomSource(firstSeed);
    const world = new BackupWorld();
    const node = new BackupNode(world);
    let requests = 0;
    for (let life = 0; life < 3; life += 1) {
      const uploader = node.start();
      for (let round = random.int(100, 200); round > 0; round -= 1) {
        node.write(random.int(1, 4), random.chance(0.05) ? 100_000 : random.int(10, 2_000));
        if (random.chance(0.2) && mergesEarly) {
          void uploader.mergeUploads();
        }
        await world.advance(random.pick([1_000, 1_000, 20_000]));
      }
      requests += node.store.requests;
      node.crash();
    }
    node.start();
    await world.advance(10_000);
    return { history: (await assertComplete(node, world)).history, requests };
  };
  const readingBack = await backUp('upload-cache');
  const fromMemory = await backUp('');
  assert.deepEqual(fromMemory.history, readingBack.history);
  assert.ok(fromMemory.requests < readingBack.requests - 100, `${fromMemory.requests} of ${readingBack.requests}`);
  const early = await backUp('', { mergesEarly: true });
  assert.deepEqual(early.history, readingBack.history);
  assert.ok(early.requests > fromMemory.requests, 'the early merges have run');
});

test('a node that was idle while another one merged and deleted uploads does not use their numbers again', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const idle = new BackupNode(world);
  node.write();
  idle.log.follow(node.log);
  node.start();
  idle.start();
  for (let round = 0; round < 140; round += 1) {
    await world.advance(60_000);
    node.write();
  }
  await world.advance(1000);
  assert.ok(![...world.bucket.keys()].some((key) => key.endsWith('log/000000000001')));
  node.crash();
  node.write();
  idle.log.follow(node.log);
  await world.advance(10_000);
  await assertComplete(idle, world);
});

test('what is older than the retention time is deleted, and every later moment can still be restored', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world, { snapshotIntervalMs: 24 * hourMs, retentionMs: 72 * hourMs });
  const uploader = node.start();
  for (let round = 0; round < 24 * 20; round += 1) {
    node.write(2);
    await world.advance(hourMs);
    const { fromMs = 0, toMs = 0 } = uploader.status().restorable ?? {};
    const wantedMs = Math.min(round - 1, 72) * hourMs;
    assert.ok(toMs - fromMs >= wantedMs - 1000, `${toMs - fromMs} of ${wantedMs} ms in round ${round}`);
  }
  await assertComplete(node, world);
  const snapshots = new Set([...world.bucket.keys()].flatMap((key) => /snapshot\/[^/]*/.exec(key) ?? []));
  assert.ok(snapshots.size < 10, `${snapshots.size} snapshots`);
});

test('a clock that is far ahead makes nothing too old, however long that lasts', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world, { snapshotIntervalMs: hourMs, retentionMs: 72 * hourMs });
  const uploader = node.start();
  const firstAfter = async (hours: number) => {
    for (let hour = 0; hour < hours; hour += 1) {
      node.write();
      await world.advance(hourMs);
    }
    return uploader.status().restorable?.firstTxId ?? 0;
  };
  const first = await firstAfter(10);
  world.clockErrorMs = 1000 * hourMs;
  assert.equal(await firstAfter(60), first);
  assert.ok((await firstAfter(10)) > first, 'the first hours expire after the retention');
  await assertComplete(node, world);
});

test('without the permission to delete, the backup goes on, and this is reported once', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.store.setFaults({ refusesDeletes: true });
  const uploader = node.start();
  for (let round = 0; round < 600; round += 1) {
    node.write();
    await world.advance(60_000);
  }
  assert.equal(uploader.status().state, 'current');
  assert.deepEqual(node.warnings, ['cannot delete old objects of a backup']);
});

test('a stop can wait until everything is uploaded, for a limited time', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.write(5);
  const flushed = uploader.flush(1000);
  await world.advance(100);
  await flushed;
  await assertComplete(node, world);
  node.store.setFaults({ errorRate: 1 });
  node.write();
  const late = assert.rejects(uploader.flush(1000), { code: 'BACKUP_UNAVAILABLE' });
  await world.advance(1001);
  await late;
  await uploader[Symbol.asyncDispose]();
  assert.deepEqual([node.log.kept.size, node.log.listeners], [0, 0]);
});

test('committed transactions whose records have yet to arrive from the writer are not in the backup, and a stop waits for them', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const uploader = node.start();
  node.log.arrived = 0;
  node.write(5);
  assert.deepEqual([uploader.status().state, uploader.status().exposureTransactions], ['uploading', 5]);
  let isFlushed = false;
  const flushed = uploader.flush(1000).then(() => {
    isFlushed = true;
  });
  await world.advance(100);
  assert.equal(isFlushed, false);
  node.log.arrived = Number.POSITIVE_INFINITY;
  node.log.commit();
  await world.advance(100);
  await flushed;
  await assertComplete(node, world);
});

test('a member on standby keeps its log from the end of the backup on, and looks for it only when the log has grown', async () => {
  const world = new BackupWorld();
  const primary = new BackupNode(world);
  const member = new BackupNode(world);
  primary.start();
  await using _standby = new StandbyBackup(member.options());
  for (let round = 0; round < 5; round += 1) {
    primary.write(1, 15 * mebibyte);
    await world.advance(1000);
    member.log.follow(primary.log);
    await world.advance(1000);
    assert.equal(member.store.requests > 0, round === 4);
  }
  assert.deepEqual([...member.log.kept.values()], [6]);
});

test('a snapshot that only makes restores faster waits for a time that the last one has earned, even if the database is idle then', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  node.log.databaseBytes = () => 100 * mebibyte;
  node.store.setFaults({ delayMs: 1000 });
  await using uploader = node.start();
  node.write();
  await world.advance(10_000);
  const firstAtMs = uploader.status().snapshotAtMs;
  node.write(270_000);
  await world.advance(20_000);
  assert.deepEqual([uploader.status().state, uploader.status().snapshotAtMs], ['current', firstAtMs]);
  await world.advance(100_000);
  assert.ok(uploader.status().snapshotAtMs > firstAtMs);
});
