/** A backup that writes wait for, and that each new primary continues. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RandomSource } from '../../test/random-source.ts';
import { fastPathsVariable } from '../runtime/interface.ts';
import { BackupFolder, extendedContent, newestContent } from './backup-folder.ts';
import { BackupReader } from './backup-reader.ts';
import { BackupUploader } from './backup-uploader.ts';
import { logKey, type NewestContent } from './objects.ts';
import { BackupNode, BackupWorld } from './testing/backup-node.ts';
import { databaseId, plainSealer } from './testing/simulated-log.ts';

const hourMs = 60 * 60 * 1000;

/** Starts an uploader for which every record is awaited. Returns the last transaction that it has confirmed. */
function startAcknowledging(node: BackupNode, knownContent?: NewestContent): () => number {
  let confirmed = 0;
  const confirm = (txId: number) => {
    confirmed = Math.max(confirmed, txId);
  };
  node.uploader = new BackupUploader({
    ...node.options(),
    knownContent,
    acks: { awaitedTxId: () => node.log.end.txId, confirm },
  });
  return () => confirmed;
}

function isUpload(key: string): boolean {
  return key.includes('/log/');
}

function folderOf({ store }: BackupNode): BackupFolder {
  return new BackupFolder({ store, database: 'shop', databaseId, seal: {}, sealer: plainSealer });
}

async function settle<T>(world: BackupWorld, result: Promise<T>): Promise<T> {
  await world.advance(0);
  return await result;
}

test('retention keeps the first upload of a term, so that a request of the former primary fails however late it arrives', async () => {
  const world = new BackupWorld();
  const former = new BackupNode(world);
  const next = new BackupNode(world);
  startAcknowledging(former);
  for (let upload = 0; upload < 3; upload += 1) {
    former.write();
    await world.advance(1_000);
  }
  former.crash();
  const lateSeq = [...world.bucket.keys()].filter(isUpload).length + 1;
  next.log.follow(former.log);
  next.log.lead(2, world.nowMs);
  const confirmed = startAcknowledging(next);
  for (let upload = 0; upload < 400; upload += 1) {
    await world.advance(hourMs / 100);
    next.write();
  }
  await world.advance(1_000);
  const exists = (seq: number) => world.bucket.has(logKey(folderOf(next).path, seq));
  assert.equal(confirmed(), next.log.end.txId);
  assert.deepEqual([lateSeq - 1, lateSeq, lateSeq + 1].map(exists), [false, true, false]);
});

test('a primary never replaces records of the backup that it lacks, although its term is later', async () => {
  const world = new BackupWorld();
  const former = new BackupNode(world);
  const next = new BackupNode(world);
  startAcknowledging(former);
  former.write();
  await world.advance(1_000);
  next.log.follow(former.log);
  former.write();
  await world.advance(1_000);
  next.log.lead(2, world.nowMs);
  const confirmed = startAcknowledging(next);
  await world.advance(10_000);
  assert.equal(confirmed(), 0);
  assert.equal(next.uploader?.hasOtherHistory, true);
});

test('a primary that steps down before it has read a record for an upload says so, and confirms nothing more', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const confirmed = startAcknowledging(node);
  node.write();
  await world.advance(1_000);
  const { txId } = node.log.end;
  node.log.append(1, world.nowMs);
  node.log.commit(txId);
  node.log.role = 'replica';
  await world.advance(1_000);
  assert.equal(confirmed(), txId);
  assert.match(node.uploader?.status().lastError?.message ?? '', /no longer the primary/);
});

test('reading only what was added gives the same content as reading all', async () => {
  const world = new BackupWorld();
  const random = new RandomSource(1);
  const node = new BackupNode(world);
  const folder = folderOf(node);
  startAcknowledging(node);
  const outcomes = { extended: 0, refused: 0 };
  for (let round = 0; round < 40; round += 1) {
    const earlier = await settle(world, newestContent(folder));
    for (let uploads = random.int(0, 30); uploads > 0; uploads -= 1) {
      node.write(random.int(1, 3));
      await world.advance(1_000);
    }
    const extended = await settle(world, extendedContent(folder, earlier));
    const whole = await settle(world, newestContent(folder));
    assert.deepEqual(extended ?? whole, whole);
    outcomes[extended === undefined ? 'refused' : 'extended'] += 1;
  }
  assert.ok(outcomes.extended > 10 && outcomes.refused > 3, JSON.stringify(outcomes));
});

for (const storeClock of ['used', 'absent', 'switched off']) {
  test(`a primary whose clocks stood still confirms no upload in a deleted number; clock of the store: ${storeClock}`, async (t) => {
    t.mock.property(process, 'env', { [fastPathsVariable]: storeClock === 'switched off' ? 'store-clock' : '' });
    const world = new BackupWorld();
    const newNode = () => {
      const node = new BackupNode(world);
      node.store.clock = storeClock === 'absent' ? undefined : () => world.nowMs;
      return node;
    };
    const upload = async (node: BackupNode, times: number, pauseMs: number) => {
      for (let count = 0; count < times; count += 1) {
        node.write();
        await world.advance(pauseMs);
      }
    };
    const suspended = newNode();
    const confirmed = startAcknowledging(suspended);
    await upload(suspended, 3, 1_000);
    const requests = suspended.store.requests;
    await upload(suspended, 5, 1_000);
    assert.equal(suspended.store.requests - requests, storeClock === 'used' ? 5 : 10);
    const lastTxId = confirmed();
    const nextKey = logKey(folderOf(suspended).path, [...world.bucket.keys()].filter(isUpload).length + 1);

    const candidate = newNode();
    candidate.log.follow(suspended.log);
    await settle(world, newestContent(folderOf(candidate)));
    const read = await settle(world, BackupReader.open(candidate.store, 'shop', { sealer: plainSealer }));

    const suspendedAtMs = world.nowMs;
    for (let term = 2, former = suspended; term < 60; term += 1) {
      const next = newNode();
      next.log.follow(former.log);
      next.log.lead(term, world.nowMs);
      startAcknowledging(next);
      await upload(next, 5, 60_000);
      next.crash();
      former = next;
    }
    assert.equal(world.bucket.has(nextKey), false, 'successors that live for minutes delete old uploads');
    suspended.frozenMs = world.nowMs - suspendedAtMs;
    await upload(suspended, 2, 1_000);
    assert.equal(confirmed(), lastTxId);
    assert.equal(suspended.uploader?.hasOtherHistory, true);

    // This node was suspended between its election and the first upload of its term.
    world.bucket.delete(nextKey);
    candidate.frozenMs = world.nowMs - suspendedAtMs;
    candidate.log.lead(2, suspendedAtMs + 1);
    const confirmedByCandidate = startAcknowledging(candidate, read.newest);
    await upload(candidate, 2, 1_000);
    assert.ok(world.bucket.has(nextKey));
    assert.ok(confirmedByCandidate() <= lastTxId);
  });
}

test('slow deletions delay no merge', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  let deletions = 0;
  node.store.delete = () => {
    deletions += 1;
    return new Promise(() => {});
  };
  startAcknowledging(node);
  for (let upload = 0; upload < 500; upload += 1) {
    node.write();
    await world.advance(hourMs / 100);
  }
  const { recent } = await settle(world, newestContent(folderOf(node)));
  assert.ok(deletions > 1, 'several deletions are sent at the same time');
  assert.ok(recent.length <= 70, `${recent.length} uploads are not merged`);
});

test('a reader that caches uploads gives the same records with fewer requests', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const random = new RandomSource(1);
  startAcknowledging(node);
  node.write();
  await world.advance(1_000);
  const after = node.log.end;
  const read = async (options: { readonly cachesUploads: boolean }) => {
    const before = node.store.requests;
    const reader = await BackupReader.open(node.store, 'shop', { ...options, sealer: plainSealer });
    const records = await Array.fromAsync(reader.records(after, node.log.end));
    return { records, requests: node.store.requests - before };
  };
  let savedRequests = 0;
  for (let round = 0; round < 10; round += 1) {
    for (let uploads = random.int(1, 30); uploads > 0; uploads -= 1) {
      node.write();
      await world.advance(1_000);
    }
    const plain = await settle(world, read({ cachesUploads: false }));
    const cached = await settle(world, read({ cachesUploads: true }));
    assert.deepEqual(cached.records, plain.records);
    savedRequests += plain.requests - cached.requests;
  }
  assert.ok(savedRequests > 100, String(savedRequests));
});

test('the number of objects is bounded although each of 500 primaries is killed after two seconds', async () => {
  const world = new BackupWorld();
  const node = new BackupNode(world);
  const counts: number[] = [];
  for (let term = 2; term < 502; term += 1) {
    node.log.lead(term, world.nowMs);
    const confirmed = startAcknowledging(node);
    await world.advance(1_000);
    node.write();
    await world.advance(1_000);
    assert.equal(confirmed(), node.log.end.txId);
    node.crash();
    counts.push(world.bucket.size);
    await world.advance(hourMs / 30);
  }
  // Of 1,000 uploads, those since the last but one manifest remain, which are about 130, and 20 fences.
  assert.ok(Math.max(...counts) <= 200, counts.join());
});
