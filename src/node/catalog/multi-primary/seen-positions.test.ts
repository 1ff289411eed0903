import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database, LocalRecords, Position } from '../../../database/interface.ts';
import { SeenPositions, translateSeenToHub } from './seen-positions.ts';

const at = (txId: number): Position => ({ txId, term: 1 });
const hubId = new Uint8Array(16);

/** A database whose transactions are a client's, or have taken rows of the hub up to some transaction. */
class Log {
  /** Undefined for a transaction of a client. */
  readonly records: (number | undefined)[] = [];
  /** Where the log begins. */
  firstTxId = 1;
  reads = 0;
  readonly #start = 5;

  readonly database = {
    source: { firstTxId: () => this.firstTxId },
    merging: {
      pulledPosition: async () => ({ merged: at(this.#takenBefore(this.records.length + 1)) }),
      localRecords: async ({ txId }: Position) => this.batch(txId, 2),
    },
  } as unknown as Database;

  #takenBefore(txId: number): number {
    return this.records.slice(0, txId - 1).findLast((taken) => taken !== undefined) ?? this.#start;
  }

  /** Some transactions after one. */
  batch(after: number, count: number): LocalRecords | undefined {
    this.reads += 1;
    const some = this.records.slice(after, after + count).map((taken, i) => ({ txId: after + i + 1, taken }));
    const taken = some.flatMap(({ txId, taken: next }) =>
      next === undefined ? [] : [{ txId, before: at(this.#takenBefore(txId)), after: at(next) }],
    );
    const end = at(after + some.length);
    return some.length === 0
      ? undefined
      : { records: new Uint8Array(), count: some.length, last: undefined, end, pulls: taken };
  }
}

test('each transaction of a member is sent with what it had seen of the hub', async () => {
  const log = new Log();
  log.records.push(undefined, 7, undefined, undefined, undefined, undefined, undefined, 9, undefined);
  const seen = new SeenPositions(log.database);
  const next = async (after: number, count: number) => {
    const found = await seen.positionsForBatch(log.batch(after, count) as LocalRecords, at(after), hubId);
    return found.map(({ fromTxId, txId }) => [fromTxId, txId]);
  };
  assert.deepEqual(await next(0, 3), [
    [0, 5],
    [2, 7],
  ]);
  log.reads = 0;
  assert.deepEqual(await next(3, 2), [[0, 7]]);
  assert.equal(log.reads, 1, 'what was seen before is still known');

  // After a restart, the next transaction that takes rows says what was seen before; without one, the database does.
  const again = new SeenPositions(log.database);
  const found = async (after: number) =>
    (await again.positionsForBatch(log.batch(after, 1) as LocalRecords, at(after), hubId))[0]?.txId;
  assert.deepEqual([await found(3), await found(8)], [7, 9]);
});

test('what a subscriber had seen of a publication is translated to its hub, unless the log is too short', async () => {
  const publication = new Log();
  publication.records.push(10, 20, 30, undefined);
  const through = async () => {
    const seen = [1, 2, 3, 4].map((txId) => ({ fromTxId: txId * 100, ...at(txId) }));
    return (await translateSeenToHub(publication.database, seen, hubId)).map(({ txId }) => txId);
  };
  assert.deepEqual(await through(), [10, 20, 30, 30]);
  publication.firstTxId = 3;
  assert.deepEqual(await through(), [0, 20, 30, 30]);
});
