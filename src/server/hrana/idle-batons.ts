/**
 * Batons of HTTP streams that hold nothing on the server. They contain the counters of their stream, so clients can stay idle for any
 * time, and continue on any node.
 */
import { type ConnectionCounters, counterNames } from '../../sqlite/interface.ts';

/** The baton of a stream that is equivalent to a new one. */
const plainBaton = 'idle';

/** `changes()`, `total_changes()` and `last_insert_rowid()`, each empty if it is unknown. */
const batonPattern = /^idle\.(\d{0,6})\.(\d{0,15})\.(-?\d{1,19}|)$/;

/** The writer restores `changes()` by changing as many rows, so a baton cannot ask for more. Larger values become unknown. */
const maxChanges = 999_999;

/** @param counters undefined for a stream that is equivalent to a new one */
export function idleBatonOf(counters: ConnectionCounters | undefined): string {
  if (counters === undefined) {
    return plainBaton;
  }
  const { changes, totalChanges, lastInsertRowid, unknown = [] } = counters;
  const values = {
    changes: changes > maxChanges ? '' : changes,
    total_changes: totalChanges,
    last_insert_rowid: lastInsertRowid,
  };
  return [plainBaton, ...counterNames.map((name) => (unknown.includes(name) ? '' : values[name]))].join('.');
}

export function isIdleBaton(baton: string): boolean {
  return baton === plainBaton || batonPattern.test(baton);
}

/** Returns undefined for a baton without counters. */
export function countersOfBaton(baton: string): ConnectionCounters | undefined {
  const [matched, ...values] = batonPattern.exec(baton) ?? [];
  if (matched === undefined) {
    return undefined;
  }
  const [changes, totalChanges, lastInsertRowid = ''] = values;
  return {
    changes: Number(changes),
    totalChanges: Number(totalChanges),
    lastInsertRowid: BigInt.asIntN(64, BigInt(lastInsertRowid)),
    unknown: counterNames.filter((_name, index) => values[index] === ''),
  };
}
