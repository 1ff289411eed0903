import assert from 'node:assert/strict';
import { mkdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { QuorateError } from '../../errors/interface.ts';
import { createSeededRandom, SimulatedFileSystem } from '../../runtime/interface.ts';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import {
  type DirectInvitation,
  DirectPositions,
  encodeDirectAck,
  type OpenDirectPort,
  secretHalfBytes,
} from '../export/direct-frames.ts';
import { defaultAckSettings } from '../primary/acks.ts';
import type { AckSettings, Role } from '../types.ts';
import { SharedPositions } from './shared-positions.ts';
import { WriterCore } from './writer-core.ts';
import {
  type BeginReplyValue,
  noReply,
  type TransactReplyValue,
  type WriterEvent,
  type WriterPort,
  type WriterReply,
  type WriterRequest,
  type WriterToHost,
} from './writer-messages.ts';

/** A writer on this thread, whose work is done when it is told to. */
class DirectWriter {
  readonly files = new SimulatedFileSystem(createSeededRandom(1));
  readonly replies: WriterReply[] = [];
  readonly events: WriterEvent[] = [];
  readonly positions = new SharedPositions();
  readonly core: WriterCore;
  nowMs = 0;
  readonly #scheduled: (() => void)[] = [];
  #listener: (message: unknown) => void = () => {};
  /** What the node posts when the writer stands still. */
  readonly posted: WriterRequest[] = [];
  /** How often the writer stood still. */
  waits = 0;
  /** Connects a replica to the last port that the writer has opened. */
  connect: Parameters<OpenDirectPort>[1] | undefined;

  constructor(folder: TestFolder, acks?: AckSettings, kind: Role = 'primary') {
    const { runtime, directory, name, origin, limits } = folder.context(kind);
    mkdirSync(directory);
    const port: WriterPort = {
      post: (message) => {
        const { replies = [], events = [] } = message as WriterToHost;
        this.replies.push(...replies);
        this.events.push(...events);
      },
      onMessage: (listener) => {
        this.#listener = listener;
      },
      receive: () => this.#receive(),
      openPort: async (_address, connect) => {
        this.connect = connect;
        return { port: 1, close: () => {} };
      },
      onClose: () => {},
      close: () => {},
    };
    const role = { role: kind, term: 1, primary: '', acks } as const;
    const positions = this.positions.buffer;
    const clock = { ...runtime.clock, monotonicMs: () => this.nowMs };
    const start = { directory, name, origin, limits, role, positions, neededFrom: Number.MAX_SAFE_INTEGER };
    const schedule = (work: () => void) => void this.#scheduled.push(work);
    this.core = new WriterCore({ ...runtime, clock, files: this.files }, start, port, schedule);
    this.core.open();
  }

  #receive(): boolean {
    this.waits += 1;
    const request = this.posted.shift();
    if (request !== undefined) {
      this.send(request);
    }
    return request !== undefined;
  }

  /** Sends a request as the node does; what it makes the writer do later is left. */
  send(request: WriterRequest): void {
    this.#listener([request]);
  }

  /** Does one piece of what the writer has to do later. */
  work(): void {
    this.#scheduled.shift()?.();
  }

  isAnswered(id: number): boolean {
    return this.replies.some((reply) => reply[0] === id);
  }

  /** Sends a transaction and returns the code of its failure, or undefined. */
  write(id: number, sql: string): string | undefined {
    this.send(['transact', id, [{ sql }], false]);
    for (let work = this.#scheduled.shift(); work !== undefined; work = this.#scheduled.shift()) {
      work();
    }
    return this.replies.find((reply) => reply[0] === id)?.[1]?.code;
  }

  [Symbol.dispose](): void {
    this.send(['call', noReply, 'close']);
  }
}

test('a writer whose log failed goes on answering: the write in flight is in doubt, later ones are refused', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  assert.equal(writer.write(1, 'CREATE TABLE item (id INTEGER PRIMARY KEY)'), undefined);
  writer.files.planFaults(({ kind }) => (kind === 'sync' ? 'io-error' : undefined));
  assert.equal(writer.write(2, 'INSERT INTO item VALUES (1)'), 'COMMIT_IN_DOUBT');
  writer.files.planFaults(() => undefined);
  assert.equal(writer.write(3, 'INSERT INTO item VALUES (2)'), 'IO_ERROR');
});

function failToBegin(): never {
  throw new QuorateError('DATABASE_LOCKED', 'database is locked');
}

test('transactions that must run again are answered when their new batch cannot begin', (t) => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  writer.write(1, 'CREATE TABLE item (id INTEGER PRIMARY KEY)');
  t.mock.method(PrimaryConnection.prototype, 'begin').mock.mockImplementationOnce(failToBegin, 1);
  writer.send(['transact', 2, [{ sql: 'INSERT INTO item VALUES (1)' }], false]);
  assert.equal(writer.write(3, 'INSERT OR ROLLBACK INTO item VALUES (1)'), 'CONSTRAINT_VIOLATION');
  const errorsOfFirst = writer.replies.filter(([id]) => id === 2).map(([, error]) => error?.code);
  assert.deepEqual(errorsOfFirst, ['DATABASE_LOCKED']);
  assert.equal(writer.write(4, 'INSERT INTO item VALUES (1)'), undefined);
  assert.ok(writer.isAnswered(4));
});

test('a VACUUM is answered when its batch cannot begin', (t) => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  writer.write(1, 'CREATE TABLE item (id INTEGER PRIMARY KEY)');
  t.mock.method(PrimaryConnection.prototype, 'begin', failToBegin);
  assert.equal(writer.write(2, 'VACUUM'), 'DATABASE_LOCKED');
});

const syncOne: AckSettings = { ...defaultAckSettings, level: { kind: 'sync', acks: 1 } };
const acknowledged: WriterRequest = ['call', noReply, 'acksChanged', { durable: [1], applied: [0] }];
const createTable = 'CREATE TABLE item (id INTEGER PRIMARY KEY)';

test('a group commits in the turn in which it was written when its acknowledgement comes meanwhile', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder, syncOne);
  writer.send(['transact', 1, [{ sql: createTable }], false]);
  writer.posted.push(['call', noReply, 'retainLog', 1], acknowledged);
  writer.work();
  assert.ok(writer.isAnswered(1));
  assert.equal(writer.waits, 2);
});

test('a writer stands still once for a group whose acknowledgement does not come, and takes it later', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder, syncOne);
  assert.equal(writer.write(1, createTable), undefined);
  writer.write(2, 'INSERT INTO item VALUES (1)');
  assert.ok(!writer.isAnswered(1) && !writer.isAnswered(2));
  assert.equal(writer.waits, 1);
  writer.send(acknowledged);
  assert.ok(writer.isAnswered(1));
});

test('what a replica has acknowledged directly is forgotten when the role or the acknowledgement rule changes', async () => {
  const role = { role: 'primary', term: 2, primary: '', acks: syncOne } as const;
  const changes: readonly WriterRequest[] = [
    ['call', 3, 'setRole', role],
    ['call', 3, 'setAcks', syncOne],
  ];
  for (const change of changes) {
    using folder = new TestFolder();
    using writer = new DirectWriter(folder, syncOne);
    writer.send(['call', noReply, 'streamRecords', true]);
    const link = new DirectPositions();
    writer.send(['call', 1, 'offerDirect', { address: { host: '127.0.0.1', port: 0 }, positions: link.buffer }]);
    await until('the port is open', () => {
      writer.work();
      return writer.isAnswered(1);
    });
    const [, , invitation] = writer.replies.find(([id]) => id === 1) ?? [];
    const { secret } = invitation as DirectInvitation;
    const replica = writer.connect?.({ send: () => {}, end: () => {} });
    replica?.onFrame(secret.subarray(0, secretHalfBytes));
    writer.write(2, createTable);
    assert.ok(!writer.isAnswered(2));
    replica?.onFrame(encodeDirectAck(1));
    assert.ok(writer.isAnswered(2) && link.isOpen);
    writer.send(change);
    assert.ok(link.hasEnded);
  }
});

/** The records of three transactions. */
function someRecords(folder: TestFolder): { databaseId: Uint8Array; records: Uint8Array[] } {
  using primary = new DirectWriter(folder);
  primary.send(['call', noReply, 'streamRecords', true]);
  for (const [i, sql] of [createTable, 'INSERT INTO item VALUES (1)', 'INSERT INTO item VALUES (2)'].entries()) {
    primary.write(i + 1, sql);
  }
  const opened = primary.events.find((event) => event[0] === 'log-opened');
  assert.ok(opened !== undefined);
  const records = primary.events.flatMap((event) => (event[0] === 'appended' ? [event[1]] : []));
  return { databaseId: opened[1], records };
}

test('what a replica confirms leaves before it applies anything, and that does not wait for long', () => {
  using folder = new TestFolder();
  const { databaseId, records } = someRecords(folder);
  using replica = new DirectWriter(folder, undefined, 'replica');
  replica.send(['call', 1, 'initialize', databaseId]);
  for (const [i, record] of records.entries()) {
    replica.nowMs += 1000;
    const awaited = { durable: true, applied: false };
    replica.send(['call', i + 2, 'append', { records: record, commitTxId: i, term: 1, awaited }]);
    assert.ok(replica.isAnswered(i + 2));
    assert.equal(replica.positions.get('durable'), i + 1);
    assert.equal(replica.positions.get('applied'), 0);
  }
  replica.work();
  assert.equal(replica.positions.get('applied'), 2);
});

test('users take turns when many transactions wait, and those of one user keep their order', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  writer.write(1, createTable);
  for (let id = 11; id <= 20; id += 1) {
    writer.send(['transact', id, [{ sql: `INSERT INTO item VALUES (${id})` }], false, undefined, 'greedy']);
  }
  writer.send(['transact', 30, [{ sql: 'INSERT INTO item VALUES (30)' }], false, undefined, 'modest']);
  writer.work();
  const txIds = new Map(writer.replies.map(([id, , value]) => [id, (value as TransactReplyValue)[1]]));
  assert.deepEqual([txIds.get(11), txIds.get(30), txIds.get(12), txIds.get(20)], [2, 3, 4, 12]);
});

test('free space is looked for where the content is, also after a snapshot has replaced it', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  const asked: string[] = [];
  writer.files.freeBytesSync = (directory) => {
    asked.push(directory);
    return Number.MAX_SAFE_INTEGER;
  };
  const next = `${folder.context('primary').directory}-next`;
  mkdirSync(next);
  const role = { role: 'primary', term: 1, primary: '' };
  writer.send(['call', 1, 'setContent', { directory: next, content: 2, role }]);
  writer.nowMs += 1_000;
  assert.equal(writer.write(2, createTable), undefined);
  assert.equal(asked.at(-1), next);
});

test('a program on the thread of the writer cannot fill the disk in a transaction either', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  writer.write(1, createTable);
  writer.send(['begin', 2, {}]);
  writer.work();
  const [, , begun] = writer.replies.at(-1) as WriterReply;
  const [transaction] = begun as BeginReplyValue;
  const insert = () => writer.core.runOnThisThread(transaction, { sql: 'INSERT INTO item VALUES (NULL)' }, []);
  assert.equal(insert()?.changes, 1);
  writer.files.freeBytesSync = () => 0;
  writer.nowMs += 1_000;
  assert.throws(insert, { code: 'DISK_FULL' });
});

test('writes that are refused because the disk is nearly full do not fill it with space for the log', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  const next = path.join(folder.context('primary').directory, 'log', 'next.tmp');
  const insert = 'INSERT INTO item (content) VALUES (randomblob(700000))';
  assert.equal(writer.write(1, 'CREATE TABLE item (content BLOB)'), undefined);
  assert.equal(writer.write(2, insert), undefined);
  const prepared = writer.files.fileSizeSync(next);
  writer.files.freeBytesSync = () => 0;
  writer.nowMs += 1_000;
  assert.equal(writer.write(3, insert), 'DISK_FULL');
  assert.equal(writer.files.fileSizeSync(next), prepared);
});

test('after a failed fsync of the WAL, nothing is moved into the database file before the WAL was written again', () => {
  using folder = new TestFolder();
  using writer = new DirectWriter(folder);
  const file = path.join(folder.context('primary').directory, 'data.sqlite');
  // SQLite's own files are real ones.
  writer.files.openSync(`${file}-wal`, 'create').closeSync();
  const fail = (isFailing: boolean) =>
    writer.files.planFaults((fault) => (isFailing && fault.path.endsWith('-wal') ? 'io-error' : undefined));
  writer.write(1, 'CREATE TABLE item (content BLOB)');
  const { size } = statSync(file);
  fail(true);
  writer.positions.set('walIsTorn', 1);
  assert.equal(writer.write(2, 'INSERT INTO item VALUES (zeroblob(20000000))'), undefined);
  assert.equal(writer.write(3, 'INSERT INTO item VALUES (1)'), undefined);
  assert.equal(statSync(file).size, size);
  fail(false);
  assert.equal(writer.write(4, 'INSERT INTO item VALUES (1)'), undefined);
  assert.ok(statSync(file).size > size);
});
