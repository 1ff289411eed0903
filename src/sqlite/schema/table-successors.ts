/**
 * Follows the identity of tables through the schema statements of one transaction: renames, drops, and migrations that rebuild a table by
 * copying its rows into a new one.
 */

import { foldCase, tokenize } from '../../sql-text/interface.ts';
import { schemaStatements } from '../operations/row-changes.ts';
import {
  type ColumnRename,
  createdTableName,
  parseDrop,
  parseDropColumn,
  parseRename,
} from '../tables/schema-statements.ts';

/** What became of a table. */
export interface TableSuccessor {
  /** Its name now; undefined if it was dropped. */
  readonly name: string | undefined;
  /** Columns that got another name, in order; '' for one that was dropped. */
  readonly renames: readonly ColumnRename[];
  /** Whether its rows were copied into a new table, which gives them other hidden rowids. */
  readonly isRebuilt?: boolean;
}

/**
 * A comment that is appended to a logged DROP TABLE if its transaction has a TEMP table, which the log does not show. A table that is then
 * created under the same name is assumed to have the rows of the dropped one, because Rails rebuilds tables in this way.
 */
export const tempTableMarker = '\n/* beside a TEMP table */';

/** Whether a statement is a DROP TABLE. Migration tools put comments before it. */
export function dropsTable(sql: string): boolean {
  const [first, second] = tokenize(sql);
  return first?.text === 'DROP' && second?.text === 'TABLE';
}

/** The identity of a table, which stays the same when a transaction renames or rebuilds it. */
interface Lineage {
  /** Its name before the transaction, in lower case; undefined if the transaction has created it. */
  readonly originalName: string | undefined;
  readonly renames: ColumnRename[];
}

/**
 * What became of the tables that a transaction has dropped, renamed or rebuilt, or whose columns it has renamed or dropped, by their
 * earlier names in lower case. A rebuilt table keeps its identity: a migration copies its rows into a new one, which then gets its name.
 */
export function tableSuccessors(operations: Uint8Array): ReadonlyMap<string, TableSuccessor> {
  const tracker = new LineageTracker();
  for (const sql of schemaStatements(operations)) {
    tracker.applyStatement(sql);
  }
  return tracker.successors();
}

/** Tracks the lineage of each table, statement by statement. The keys of all maps are names in lower case. */
class LineageTracker {
  /** Tables that a statement has named, by their current names; undefined for one that is gone. */
  readonly #lineageByName = new Map<string, Lineage | undefined>();
  /** The last dropped table of each name. */
  readonly #dropped = new Map<string, Lineage>();
  /** The dropped tables whose rows may have been copied to a TEMP table; see `tempTableMarker`. */
  readonly #copiedToTemp = new Map<string, Lineage | undefined>();
  /** Renamed tables, by the names that they had before. */
  readonly #renamed = new Map<string, Lineage>();
  /** Dropped tables that are older than the transaction, by their names before it. */
  readonly #droppedOriginalNames = new Set<string>();
  /** New names as the statements have them. */
  readonly #newNameSpellings = new Map<string, string>();

  applyStatement(sql: string): void {
    const rename = parseRename(sql);
    const drop = parseDropColumn(sql);
    const created = createdTableName(sql);
    if (rename?.column !== undefined) {
      this.#lineageOf(rename.table)?.renames.push([rename.column, rename.to]);
    } else if (rename !== undefined) {
      this.#rename(rename.table, rename.to);
    } else if (drop !== undefined) {
      this.#lineageOf(drop.table)?.renames.push([drop.column, '']);
    } else if (created !== undefined) {
      this.#lineageByName.set(
        foldCase(created),
        this.#copiedToTemp.get(foldCase(created)) ?? { originalName: undefined, renames: [] },
      );
    } else if (dropsTable(sql)) {
      const name = foldCase(parseDrop(sql).name);
      this.#copiedToTemp.set(name, sql.endsWith(tempTableMarker) ? this.#lineageOf(name) : undefined);
      this.#drop(name);
    }
  }

  /** A table that no statement has named before is older than the transaction. */
  #lineageOf(name: string): Lineage | undefined {
    const folded = foldCase(name);
    if (!this.#lineageByName.has(folded)) {
      this.#lineageByName.set(folded, { originalName: folded, renames: [] });
    }
    return this.#lineageByName.get(folded);
  }

  #rename(from: string, to: string): void {
    const before = foldCase(from);
    const after = foldCase(to);
    const lineage = this.#lineageOf(before);
    if (lineage !== undefined) {
      this.#lineageByName.set(before, undefined);
      this.#renamed.set(before, lineage);
      this.#lineageByName.set(
        after,
        lineage.originalName === undefined ? (this.#dropped.get(after) ?? lineage) : lineage,
      );
      this.#newNameSpellings.set(after, to);
    }
  }

  #drop(name: string): void {
    const lineage = this.#lineageOf(name);
    if (lineage === undefined) {
      return;
    }
    this.#lineageByName.set(name, undefined);
    this.#dropped.set(name, lineage);
    if (lineage.originalName !== undefined) {
      this.#droppedOriginalNames.add(lineage.originalName);
    }
    // Some migrations rename the old table first, and copy its rows into a new one with the old name.
    const [formerName] = [...this.#renamed].find(([, renamed]) => renamed === lineage) ?? [];
    const next = formerName === undefined ? undefined : this.#lineageByName.get(formerName);
    if (formerName !== undefined && next !== undefined && next.originalName === undefined) {
      this.#lineageByName.set(formerName, lineage);
    }
  }

  successors(): ReadonlyMap<string, TableSuccessor> {
    const result = new Map<string, TableSuccessor>(
      Array.from(this.#droppedOriginalNames, (originalName) => [originalName, { name: undefined, renames: [] }]),
    );
    for (const [current, lineage] of this.#lineageByName) {
      if (lineage?.originalName !== undefined) {
        const { originalName, renames } = lineage;
        const successor = { name: this.#newNameSpellings.get(current) ?? current, renames };
        if (result.has(originalName)) {
          result.set(originalName, { ...successor, isRebuilt: true });
        } else if (originalName !== current || renames.length > 0) {
          result.set(originalName, successor);
        }
      }
    }
    return result;
  }
}
