/**
 * The rule for every merge: each acknowledged write is present, was replaced by a later write, or is in the conflict log under its real
 * key; and no row changes that nobody wrote. Because a hub could meet this by logging everything, conflicts also need a cause.
 */
import assert from 'node:assert/strict';
import type { LoggedConflict } from './conflicts.ts';
import type { Row, RowName } from './content.ts';
import type { HubEvent, HubModel } from './hub-model.ts';
import type { Merge, Outcome } from './merge.ts';
import { findTable, type Value, valueColumns } from './tables.ts';
import { describeWrite, namesOf, rowOf, type Write } from './writes.ts';

/** @param hub as it was before the merge */
export function checkMerge(hub: HubModel, merge: Merge): void {
  const rule = new MergeRule(hub, merge);
  const { before, after, conflicts } = merge.observed;
  for (const row of after.values()) {
    rule.checkWritten(row);
  }
  for (const row of before.values()) {
    rule.checkHubRow(row);
  }
  for (const [name, outcome] of merge.outcomes) {
    rule.checkOutcome(name, outcome);
  }
  for (const conflict of conflicts) {
    rule.checkCause(conflict);
  }
}

class MergeRule {
  readonly #hub: HubModel;
  readonly #merge: Merge;

  constructor(hub: HubModel, merge: Merge) {
    this.#hub = hub;
    this.#merge = merge;
  }

  /** Each value of a row was there before, or the member has written it. */
  checkWritten({ name, table, values }: Row): void {
    const merge = this.#merge;
    const writes = merge.writesOf(name);
    // A change of a key writes the whole row under its new key.
    const inserts = writes.filter(({ kind }) => kind === 'insert' || kind === 'move');
    const olds = merge.rowsBefore(name);
    assert.ok(olds.length + inserts.length > 0, `a row appears that nobody inserted: ${name}`);
    for (const { id, defaultValue = null, reference } of valueColumns(findTable(this.#hub.schema, table))) {
      const isInserted = inserts.some(
        ({ after }) => (id in (after?.values ?? {}) ? after?.values[id] : defaultValue) === values[id],
      );
      const isUpdated = writes.some(({ columns, after }) => columns.includes(id) && after?.values[id] === values[id]);
      const isCascaded = reference !== undefined && this.#isCascaded(name);
      const isKept = olds.some((old) => old.values[id] === values[id]);
      assert.ok(
        isKept || isInserted || isUpdated || isCascaded,
        `a value appears that nobody wrote: ${name} ${id}=${values[id]}`,
      );
    }
  }

  /** Whether the member has deleted a parent or changed its key, and the conflict log says that this has changed a row. */
  #isCascaded(name: RowName): boolean {
    const [parent] = this.#hub.schema.tables;
    const isCause = ({ kind, before }: Write): boolean =>
      before?.table === parent?.id && (kind === 'delete' || kind === 'move');
    return (
      this.#merge.observed.writes.some(isCause) &&
      this.#merge.conflictsOf(name).some(({ rule }) => rule === 'foreign key')
    );
  }

  /** The writes that a row of the hub has shown are still present, or are accounted for. */
  checkHubRow(row: Row): void {
    const merge = this.#merge;
    const { name, values } = row;
    const authors = this.#hub.authorsOf(name);
    if (merge.rowsAfter(name).length === 0) {
      const deletion = merge.writesOf(name).findLast(({ kind, isIdle }) => kind === 'delete' && !isIdle);
      assert.ok(deletion !== undefined || this.#isCascaded(name), `a row vanishes that nobody deleted: ${name}`);
      for (const write of authors.row) {
        const isReplaced = deletion !== undefined && deletion.time > write.time;
        assert.ok(
          isReplaced || merge.isLogged(name),
          `an earlier deletion removes a row silently: ${describeWrite(write)}`,
        );
      }
    }
    for (const [column, writes] of authors.columns) {
      for (const write of column in values && !merge.isValuePresent(name, column, values[column]) ? writes : []) {
        this.#checkReplaced(row, column, write);
      }
    }
  }

  /** A value may vanish without a conflict only if a later writer had it before its eyes. */
  #checkReplaced({ name, values }: Row, column: string, write: Write): void {
    const writes = this.#merge.writesOf(name);
    const replacing = writes.filter(({ kind, columns }) => kind === 'delete' || columns.includes(column));
    const later = replacing.filter(({ time }) => time > write.time);
    const description = `${column} in the ${describeWrite(write)}`;
    if (!this.#merge.isValueLogged(name, column, values[column])) {
      assert.ok(later.length > 0, `an earlier write replaces a value silently: ${description}`);
      const isSeen = later.some(({ before }) => before?.values[column] === values[column]);
      assert.ok(isSeen, `a value that the member never saw is replaced silently: ${description}`);
    }
    // A deletion wins whenever it was made, and a row that has got another key is no longer the one that others write.
    const isByTime = writes.every(({ kind }) => kind === 'insert' || kind === 'update') && !this.#isCascaded(name);
    assert.ok(later.length > 0 || !isByTime, `the earlier write wins: against ${description}`);
  }

  /** What the member has left under a key is present, or is accounted for. */
  checkOutcome(name: RowName, { last, isGone, columns }: Outcome): void {
    const merge = this.#merge;
    if (isGone) {
      this.#checkGone(name, last);
      return;
    }
    // A row without a key has the label that the hub knows.
    const isThere =
      merge.observed.after.has(name) || (last.after?.rowid !== undefined && merge.rowsAfter(name).length > 0);
    assert.ok(isThere || merge.isLogged(name), `a row of the member is lost silently: ${describeWrite(last)}`);
    for (const [column, write] of columns) {
      const { table, values } = rowOf(write);
      const value = values[column];
      const isDropped = !findTable(this.#hub.schema, table).columns.some(({ id }) => id === column);
      const isEmpty = isDropped && write.kind === 'insert' && value === null;
      const isAccounted =
        isEmpty || merge.isValuePresent(name, column, value) || merge.isValueLogged(name, column, value);
      assert.ok(
        isAccounted || this.#isReplacedUnderOldKey(last, column, value),
        `a value of the member is lost silently: ${column} in the ${describeWrite(write)}`,
      );
    }
  }

  /** Whether a change of a key is in the conflict log, and the member has later seen a value under the old key and replaced it. */
  #isReplacedUnderOldKey({ kind, time, before }: Write, column: string, value: Value | undefined): boolean {
    if (kind !== 'move' || before === undefined || !this.#merge.isLogged(before.name)) {
      return false;
    }
    return this.#merge.observed.writes.some(
      (later) =>
        later.time > time &&
        later.columns.includes(column) &&
        later.before?.name === before.name &&
        later.before.values[column] === value,
    );
  }

  /** A deletion concerns the row that the member saw. Another one that has its key now stays. */
  #checkGone(name: RowName, last: Write): void {
    if (!this.#merge.observed.after.has(name) || this.#merge.isLogged(name)) {
      return;
    }
    const isCreation = ({ kind, node, after }: Write): boolean =>
      node !== last.node && kind !== 'update' && after?.name === name;
    const isOtherRow = this.#hub.writesSince(last.seen, [name]).some(isCreation);
    const wasRefused = this.#conflictsSince(last.seen, [name]).some((rule) => rule !== 'later');
    const isExplained = this.#merge.observed.before.has(name) && (isOtherRow || wasRefused || last.isBlind);
    assert.ok(isExplained || this.#sparesHiddenRow(name, last), `a deletion is lost silently: ${describeWrite(last)}`);
  }

  /** Whether a transaction has removed only its own insert, while the member did not show an earlier row of this merge with that key. */
  #sparesHiddenRow(name: RowName, removal: Write): boolean {
    const writes = this.#merge.writesOf(name).filter((write) => namesOf(write).includes(name));
    const first = writes.find(({ time }) => time === removal.time);
    const isWrittenEarlier = writes.some(({ time, after }) => time < removal.time && after?.name === name);
    return removal.isBlind && first?.kind === 'insert' && isWrittenEarlier;
  }

  /** The rules of earlier conflicts of some rows. */
  #conflictsSince(version: number, names: readonly RowName[]): string[] {
    return this.#eventsSince(version).flatMap((event) => {
      return event.kind === 'conflict' && event.rows.some((row) => names.includes(row)) ? [event.rule] : [];
    });
  }

  #eventsSince(version: number): HubEvent[] {
    return this.#hub.events.filter((event) => event.version > version);
  }

  /** Something that the member had not seen explains a conflict. */
  checkCause(conflict: LoggedConflict): void {
    const { rows, rule, text } = conflict;
    assert.ok(
      rows.some((name) => this.#hasCause(name, rule)),
      `a conflict has no cause: ${text}`,
    );
    assert.ok(
      rule !== 'later' || rows.some((name) => this.#isDecidedByTime(name, conflict)),
      `the later write loses: ${text}`,
    );
  }

  #hasCause(name: RowName, rule: string): boolean {
    const { member, writes: all } = this.#merge.observed;
    const writes = this.#merge.writesOf(name);
    const oldest = (some: readonly Write[]): number => Math.min(...some.map(({ seen }) => seen));
    const migrations = this.#eventsSince(oldest(writes)).filter((event) => event.kind === 'migration');
    const ofTable = migrations.filter(({ table }) => writes.some((write) => rowOf(write).table === table));
    const lacksKey = writes.some(({ before, after }) => (before?.rowid ?? after?.rowid) !== undefined);
    if (lacksKey && ofTable.some(({ isRebuild }) => isRebuild)) {
      return true;
    }
    // After a rebuild has made the hub refuse a new key, later changes under that key find no row either.
    if (rule === 'rebuilt' && this.#conflictsSince(oldest(writes), [name]).includes('rebuilt')) {
      return true;
    }
    if (rule === 'dropped column') {
      return ofTable.length > 0;
    }
    if (rule === 'foreign key' || /constraint/i.test(rule)) {
      const isOther = (event: HubEvent): boolean => event.kind !== 'write' || event.write.node !== member;
      return this.#eventsSince(Math.min(...all.map(({ seenOfAll }) => seenOfAll))).some(isOther);
    }
    return this.#isContested(name, rule, oldest(writes));
  }

  /** Whether the row had changed since the member took it, and for the rule `deleted`, whether one side had lost the row. */
  #isContested(name: RowName, rule: string, seen: number): boolean {
    const merge = this.#merge;
    const names = this.#hub.namesSince(seen, merge.aliases(name));
    const arrived = this.#hub.writesSince(seen, names);
    const rules = [...this.#conflictsSince(seen, names), ...merge.conflictsOf(name).map((other) => other.rule)];
    const wasRefused = rules.some((other) => other !== 'later' && other !== 'deleted');
    const isBlind = merge.writesOf(name).some((write) => write.isBlind);
    const isChanged = wasRefused || isBlind || arrived.some(({ node }) => node !== merge.observed.member);
    const isRemoved = [...arrived, ...merge.writesOf(name)].some(({ kind }) => kind === 'delete' || kind === 'move');
    return isChanged && (rule === 'later' || (rule === 'deleted' && (isRemoved || wasRefused)));
  }

  /** If a value or a deletion of the member has lost by the rule `later`, another node has written later. */
  #isDecidedByTime(name: RowName, { lost }: LoggedConflict): boolean {
    const merge = this.#merge;
    const others = this.#hub.writesSince(0, this.#hub.namesSince(0, merge.aliases(name)));
    const isOutdated = (write: Write, column: string): boolean => {
      const later = others.filter(({ time }) => time > write.time);
      return later.some(
        ({ kind, columns }) => kind !== 'update' || write.kind !== 'update' || columns.includes(column),
      );
    };
    if (Object.keys(lost).length === 0) {
      return merge
        .writesOf(name)
        .some((write) => (write.kind === 'delete' || write.kind === 'move') && isOutdated(write, ''));
    }
    const { isGone = true, columns = [] } = merge.outcomes.get(name) ?? {};
    return [...(isGone || !merge.observed.after.has(name) ? [] : columns)].every(([column, last]) => {
      const value = rowOf(last).values[column];
      const hasLost = column in lost && lost[column] === value && !merge.isValuePresent(name, column, value);
      // The entry may be that of an earlier write of the same value, also if a constraint has refused the last one.
      const same = merge
        .writesOf(name)
        .filter((write) => write.columns.includes(column) && write.after?.values[column] === value);
      const isRefused = merge
        .conflictsOf(name)
        .some((other) => /constraint/i.test(other.rule) && column in other.lost && other.lost[column] === value);
      const isRepeated = same.length > 1 || merge.rowsBefore(name).some(({ values }) => values[column] === value);
      // A row that gets the key of another one can lose against that row as a whole.
      const moves = merge.writesOf(name).filter(({ kind, after }) => kind === 'move' && after?.name === name);
      return !hasLost || (isRefused && isRepeated) || [...same, ...moves].some((write) => isOutdated(write, column));
    });
  }
}
