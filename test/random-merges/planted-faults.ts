/** Faults of merging that have lost or misplaced writes. Each is planted until it is disposed of. */

import { rowItems } from '../../src/sqlite/encoding/operation-format.ts';
import { LastChanges } from '../../src/sqlite/merge/last-changes.ts';
import { RowResolver } from '../../src/sqlite/merge/row-resolver.ts';
import { SchemaTranslator } from '../../src/sqlite/merge/schema-translator.ts';
import { MergeNode } from '../../src/sqlite/merge/testing/merge-node.ts';
import { MergePositions } from '../../src/sqlite/operations/merge-positions.ts';
import { changedValues, isRekeyed, type RowChange } from '../../src/sqlite/operations/row-changes.ts';
import type { TableShape } from '../../src/sqlite/tables/table-shape.ts';
import { all, patch } from '../simulation/mutation-tools.ts';
import type { HistoryOptions } from './history.ts';

export interface PlantedFault {
  readonly plant: () => Disposable;
  /** Histories in which it shows soon. */
  readonly options: HistoryOptions;
  /** The violation that it must cause. */
  readonly symptom: RegExp;
}

const changesOtherRows = /nobody (wrote|deleted|inserted)/;
const losesSilently = /silently/;

function identifyByRowid(): Disposable {
  return patch(SchemaTranslator.prototype, 'identify', (identify) => {
    return function (this: SchemaTranslator, translated, ...change) {
      const table = { ...(translated.table as TableShape), primaryKey: [] };
      return identify.call(this, { ...translated, table }, ...change);
    };
  });
}

function ignoreRebuilds(): Disposable {
  return patch(SchemaTranslator.prototype, 'find', (find) => {
    return function (this: SchemaTranslator, ...table) {
      return { ...find.apply(this, table), rebuilt: undefined };
    };
  });
}

/** A row that is inserted again gets the new key of an earlier change, as from a reader that does not reset it. */
function keepChangedKey(): Disposable {
  let newKey: RowChange['newKey'] = [];
  return patch(SchemaTranslator.prototype, 'changesOf', (changesOf) => {
    return function (this: SchemaTranslator, ...record) {
      return changesOf.apply(this, record).map(({ table, change }) => {
        newKey = isRekeyed(change) ? change.newKey : newKey;
        return { table, change: change.isReinserted ? { ...change, newKey } : change };
      });
    };
  });
}

function forgetJoinedRows(): Disposable {
  return patch(LastChanges.prototype, 'unseenChanges', (unseen) => {
    return function (this: LastChanges, ...row) {
      const found = unseen.apply(this, row);
      return found?.isJoined ? undefined : found;
    };
  });
}

function compareValuesOfDeletions(): Disposable {
  return patch(RowResolver.prototype, 'unseenIn', (unseenIn) => {
    return function (this: RowResolver, table, change) {
      const found = unseenIn.call(this, table, change);
      return change.kind === rowItems.delete && !found?.isKeyCreated ? undefined : found;
    };
  });
}

function dropEqualReinsertions(): Disposable {
  return patch(SchemaTranslator.prototype, 'changesOf', (changesOf) => {
    return function (this: SchemaTranslator, ...record) {
      return changesOf
        .apply(this, record)
        .filter(({ change }) => !change.isReinserted || changedValues(change).length > 0);
    };
  });
}

function ignoreHashes(): Disposable {
  return patch(MergePositions.prototype, 'lastMergedOf', (ofMember) => {
    return function (this: MergePositions, databaseId) {
      return { ...ofMember.call(this, databaseId), fingerprint: 0 };
    };
  });
}

function measureOneWay(): Disposable {
  return patch(MergeNode.prototype, 'offsetBounds', (offsetBounds) => {
    return function (this: MergeNode, member) {
      const { maxMs } = offsetBounds.call(this, member);
      return { minMs: maxMs, maxMs };
    };
  });
}

export const plantedFaults: Readonly<Record<string, PlantedFault>> = {
  'changes reach other rows of a rebuilt table': {
    plant: () => all([identifyByRowid(), ignoreRebuilds()]),
    options: { keys: ['text', 'pair'], troubles: ['migrations'] },
    symptom: changesOtherRows,
  },
  'changes reach other rows of a rebuilt table without a key': {
    plant: ignoreRebuilds,
    options: { keys: ['none'], troubles: ['migrations'] },
    symptom: changesOtherRows,
  },
  'a conflict names a hidden rowid': {
    plant: identifyByRowid,
    options: { keys: ['text', 'pair'], troubles: [] },
    symptom: /does not name its row/,
  },
  'a transaction that replaces a row is refused after a changed key': {
    plant: keepChangedKey,
    options: { keys: ['integer'], troubles: [] },
    symptom: /has no cause/,
  },
  'an undone insert removes the row of another node': {
    plant: forgetJoinedRows,
    options: { keys: ['integer', 'pair'], troubles: [] },
    symptom: losesSilently,
  },
  'a deletion removes an update that was changed back': {
    plant: compareValuesOfDeletions,
    options: { keys: ['integer', 'text'], troubles: [] },
    symptom: losesSilently,
  },
  'a row that is deleted and inserted again is dropped': {
    plant: dropEqualReinsertions,
    options: { keys: ['integer', 'text'], troubles: [] },
    symptom: losesSilently,
  },
  'new writes of a restored member are taken for merged ones': {
    plant: ignoreHashes,
    options: { keys: ['integer'], troubles: ['restores'], steps: 60 },
    symptom: losesSilently,
  },
  'the delay of a slow line is taken for a wrong clock': {
    plant: measureOneWay,
    options: { keys: ['integer'], troubles: ['slow lines'] },
    symptom: /earlier write wins|later write loses/,
  },
};
