import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rowId, type SourceRecord } from '../operations/row-changes.ts';
import { ReplicatedPair, type Sql } from '../testing/replicated-pair.ts';
import { LastChanges } from './last-changes.ts';
import { SchemaTranslator } from './schema-translator.ts';

/** A log whose oldest records can be removed. */
class ShortLog {
  readonly #pair: ReplicatedPair;
  readonly #records: SourceRecord[] = [];
  firstTxId = 1;

  constructor(pair: ReplicatedPair) {
    this.#pair = pair;
  }

  get lastTxId(): number {
    return this.#records.length;
  }

  write(timeMs: number, sql: Sql): void {
    const { captured } = this.#pair.capture(sql);
    this.#records.push({ ...captured, txId: this.lastTxId + 1, term: 1, timeMs, timeCounter: 0 });
  }

  records(fromTxId: number): SourceRecord[] {
    assert.ok(fromTxId >= this.firstTxId, 'only records of the log are read');
    return this.#records.slice(fromTxId - 1);
  }
}

interface ChangesOf {
  readonly pair: ReplicatedPair;
  readonly log: ShortLog;
  readonly maxRows?: number;
  readonly maxBytes?: number;
}

function changesOf({ pair, log, ...limits }: ChangesOf): LastChanges {
  const connection = pair.primary.mergeConnection;
  return new LastChanges({ connection, history: log, schemas: new SchemaTranslator(connection, log), ...limits });
}

const at = (timeMs: number) => ({ timeMs, timeCounter: 0 });
const member = Buffer.alloc(16, 1);

test('where the log is too long to be read, a write counts as later than all others', () => {
  using pair = new ReplicatedPair();
  const log = new ShortLog(pair);
  log.write(10, 'CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  log.write(20, 'INSERT INTO t VALUES (1, 1)');
  log.write(30, 'INSERT INTO t VALUES (2, zeroblob(1000))');
  log.write(40, 'UPDATE t SET a = 4 WHERE id = 1');
  const changes = changesOf({ pair, log, maxBytes: 1000 });
  const writtenAt = (id: bigint, since: number) => changes.lastChange(rowId('t', [id]), 0, at(since))?.timeMs;
  assert.equal(writtenAt(3n, 15), Number.POSITIVE_INFINITY);
  assert.equal(writtenAt(1n, 15), 40);
  log.write(50, 'INSERT INTO t VALUES (3, 3)');
  assert.equal(writtenAt(3n, 50), 50);
});

test('the last change of a value is found in the log, also after changes of the schema', () => {
  using pair = new ReplicatedPair();
  const log = new ShortLog(pair);
  const changes = changesOf({ pair, log });
  const writtenAt = (table: string, column: number, id = 1n) =>
    changes.lastChange(rowId(table, [id]), column, at(15))?.timeMs;

  log.write(10, 'CREATE TABLE t (id INTEGER PRIMARY KEY, a, b)');
  log.write(20, 'INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)');
  log.write(30, 'UPDATE t SET a = 3 WHERE id = 1');
  log.write(40, 'UPDATE t SET b = 4 WHERE id = 2');
  assert.deepEqual([writtenAt('t', 0), writtenAt('t', 1), writtenAt('t', 1, 2n)], [30, 20, 40]);
  log.write(50, 'UPDATE t SET b = 5 WHERE id = 1');
  assert.equal(writtenAt('t', 1), 50);

  log.write(60, 'CREATE INDEX i ON t (a)');
  log.write(70, 'ALTER TABLE t RENAME TO u');
  log.write(80, 'ALTER TABLE u RENAME COLUMN a TO c');
  log.write(90, 'ALTER TABLE u DROP COLUMN b');
  assert.deepEqual([writtenAt('u', 0), writtenAt('u', 0, 2n)], [30, 20]);

  const short = changesOf({ pair, log });
  log.firstTxId = 6;
  assert.equal(short.lastChange(rowId('u', [1n]), 0, at(15))?.timeMs, Number.POSITIVE_INFINITY);
  assert.equal(short.lastChange(rowId('u', [1n]), 0, at(60)), undefined);
});

test('the rows that changed last are kept, and what others have changed there is known', () => {
  using pair = new ReplicatedPair();
  const log = new ShortLog(pair);
  const changes = changesOf({ pair, log, maxRows: 2 });
  // Each one asks for a member of its own, because a member does not see more of a row that it has changed.
  let members = 0;
  const unseen = (id: bigint, seenTxId: number) => {
    members += 1;
    return changes.unseenChanges(rowId('t', [id]), seenTxId, Buffer.alloc(16, members))?.hasColumn(0);
  };
  log.write(10, 'CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  assert.equal(unseen(1n, 1), undefined);
  log.write(20, 'INSERT INTO t VALUES (1, 1)');
  log.write(30, 'INSERT INTO t VALUES (2, 2)');
  log.write(40, 'UPDATE t SET a = 3 WHERE id = 1');
  log.write(50, 'INSERT INTO t VALUES (3, 3)');
  assert.deepEqual([unseen(1n, 3), unseen(1n, 4), unseen(2n, 2), unseen(3n, 4)], [true, undefined, undefined, true]);
});

test('a row that was deleted and inserted again is another one, unless one transaction did both', () => {
  using pair = new ReplicatedPair();
  const log = new ShortLog(pair);
  const changes = changesOf({ pair, log });
  const isReplaced = (id: bigint) => changes.unseenChanges(rowId('t', [id]), 2, member)?.isReplaced;
  log.write(10, 'CREATE TABLE t (id INTEGER PRIMARY KEY, a)');
  log.write(20, 'INSERT INTO t VALUES (1, 1), (2, 2)');
  log.write(30, 'DELETE FROM t WHERE id = 1');
  log.write(40, 'INSERT INTO t VALUES (1, 1)');
  log.write(50, 'REPLACE INTO t VALUES (2, 3)');
  assert.deepEqual([isReplaced(1n), isReplaced(2n)], [true, false]);
});
