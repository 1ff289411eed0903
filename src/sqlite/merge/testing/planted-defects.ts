/**
 * Bugs that are deliberately patched into the multi-primary merge, to prove that the simulations notice them (mutation testing). Each
 * replaces a method until it is disposed of. A hub merges the transactions of its members, and a row is pending on a member until then.
 */
import { patch } from '../../../../test/simulation/mutation-tools.ts';
import { RecordMerger } from '../../connections/record-merger.ts';
import { type ChangeTime, MergePositions } from '../../operations/merge-positions.ts';
import { ComparedChunk } from '../apply-round.ts';
import { ClientRules } from '../client-rules.ts';
import { PendingRows } from '../hub-changes.ts';
import { LastChanges } from '../last-changes.ts';
import { RowResolver } from '../row-resolver.ts';

/** The last time at which the hub has merged. */
let mergedAt: ChangeTime = { timeMs: 0, timeCounter: 0 };

export const defects: Readonly<Record<string, () => Disposable>> = {
  'a write counts as merged too early': () =>
    patch(PendingRows.prototype, 'release', (release) => {
      return function (this: PendingRows, txId, altered) {
        return release.call(this, txId + 1, altered);
      };
    }),
  'a position is stored before its rows': () =>
    patch(MergePositions.prototype, 'updatePosition', (move) => {
      return function (this: MergePositions, source, before, { merged, own }, time) {
        return move.call(this, source, before, { merged: { ...merged, txId: merged.txId + 1 }, own }, time);
      };
    }),
  'conflicts are decided by the order of arrival': () =>
    patch(LastChanges.prototype, 'lastChange', () => () => undefined),
  'a merged write gets the current time': () => {
    const stack = new DisposableStack();
    stack.use(
      patch(RecordMerger.prototype, 'merge', (merge) => {
        return function (this: RecordMerger, databaseId, records, now) {
          mergedAt = now;
          merge.call(this, databaseId, records, now);
        };
      }),
    );
    stack.use(
      patch(MergePositions.prototype, 'updatePosition', (move) => {
        return function (this: MergePositions, source, before, after, merged) {
          return move.call(this, source, before, after, merged && { ...merged, ...mergedAt });
        };
      }),
    );
    return stack;
  },
  'deletions are forgotten with the old log of the hub': () =>
    patch(ComparedChunk.prototype, 'localOnlyRows', () => () => []),
  'the difference of a counter is added twice': () =>
    patch(RowResolver.prototype, 'resolve', (resolve) => {
      return function (this: RowResolver, row, values) {
        const once = resolve.call(this, row, values);
        const written = new Map(once.written.map((value) => [value.column, value.after]));
        const again = values.map((value) => ({ ...value, found: written.get(value.column) ?? value.found }));
        for (const { column, after } of resolve.call(this, row, again).written) {
          written.set(column, after);
        }
        const changes = values.map(({ column, found }) => ({ column, before: found, after: written.get(column) }));
        return {
          ...once,
          written: changes.flatMap(({ after, ...value }) => (after === undefined ? [] : { ...value, after })),
        };
      };
    }),
  'a transaction is merged twice': () =>
    patch(RecordMerger.prototype, 'isAlreadyMerged', (isKnown) => {
      return function (this: RecordMerger, ...record) {
        isKnown.apply(this, record);
        return false;
      };
    }),
  'a transaction is skipped after a failover of its member': () =>
    patch(RecordMerger.prototype, 'isAlreadyMerged', (isKnown) => {
      return function (this: RecordMerger, databaseId, record) {
        return isKnown.call(this, databaseId, { ...record, term: 1 });
      };
    }),
  'pending rows are overwritten': () => patch(PendingRows.prototype, 'has', () => () => false),
  'the rows of merged transactions are not taken': () =>
    patch(MergePositions.prototype, 'updatePosition', (move) => {
      return function (this: MergePositions, source, before, after, merged) {
        return move.call(this, source, before, after, merged && { ...merged, alteredFrom: 0 });
      };
    }),
};

/** Defects in how conflicts are decided. Only the simulation with a model of the expected winners notices them. */
export const decisionDefects: Readonly<Record<string, () => Disposable>> = {
  'values are compared, and not what a member had seen': () =>
    patch(LastChanges.prototype, 'unseenChanges', () => () => undefined),
  'a rule does not follow a renamed table or column': () =>
    patch(ClientRules.prototype, 'applyRenamesToRules', () => () => {}),
};
