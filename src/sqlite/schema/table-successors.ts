/**
 * Follows the identity of tables through the schema statements of one transaction: renames, drops, and migrations that rebuild a table by
 * copying its rows into a new one.
 */
import { schemaStatements } from '../operations/row-changes.ts';
import { foldCase, tokenize } from '../sql/tokenizer.ts';
import { type ColumnRename, createdTable, droppedColumn, droppedObject, renameIn } from './schema-statements.ts';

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
 * Ends a logged DROP TABLE if its transaction has a TEMP table, which the log does not show. A table that is then created under the same
 * name has its rows: Rails builds tables again in this way.
 */
export const besideTempTable = '\n/* beside a TEMP table */';

/** Whether a statement is a DROP TABLE. Migration tools put comments before it. */
export function dropsTable(sql: string): boolean {
  const [first, second] = tokenize(sql);
  return first?.text === 'DROP' && second?.text === 'TABLE';
}

/** The identity of a table, which stays the same when a transaction renames or rebuilds it. */
interface Lineage {
  /** Its name before the transaction, in lower case; undefined if the transaction has created it. */
  readonly origin: string | undefined;
  readonly renames: ColumnRename[];
}

/**
 * What became of the tables that a transaction has dropped, renamed or rebuilt, or whose columns it has renamed or dropped, by their
 * earlier names in lower case. A rebuilt table keeps its identity: a migration copies its rows into a new one, which then gets its name.
 */
export function tableSuccessors(operations: Uint8Array): ReadonlyMap<string, TableSuccessor> {
  const tracker = new LineageTracker();
  for (const sql of schemaStatements(operations)) {
    tracker.change(sql);
  }
  return tracker.successors();
}

/** Tracks the lineage of each table, statement by statement. The keys of all maps are names in lower case. */
class LineageTracker {
  /** Tables that a statement has named, by their current names; undefined for one that is gone. */
  readonly #tables = new Map<string, Lineage | undefined>();
  /** The last dropped table of each name. */
  readonly #dropped = new Map<string, Lineage>();
  /** The dropped tables whose rows may have been copied to a TEMP table; see `besideTempTable`. */
  readonly #copied = new Map<string, Lineage | undefined>();
  /** Renamed tables, by the names that they had before. */
  readonly #renamed = new Map<string, Lineage>();
  /** Dropped tables that are older than the transaction, by their names before it. */
  readonly #ended = new Set<string>();
  /** New names as the statements have them. */
  readonly #names = new Map<string, string>();

  change(sql: string): void {
    const rename = renameIn(sql);
    const drop = droppedColumn(sql);
    const created = createdTable(sql);
    if (rename?.column !== undefined) {
      this.#find(rename.table)?.renames.push([rename.column, rename.to]);
    } else if (rename !== undefined) {
      this.#rename(rename.table, rename.to);
    } else if (drop !== undefined) {
      this.#find(drop.table)?.renames.push([drop.column, '']);
    } else if (created !== undefined) {
      this.#tables.set(foldCase(created), this.#copied.get(foldCase(created)) ?? { origin: undefined, renames: [] });
    } else if (dropsTable(sql)) {
      const name = foldCase(droppedObject(sql).name);
      this.#copied.set(name, sql.endsWith(besideTempTable) ? this.#find(name) : undefined);
      this.#drop(name);
    }
  }

  /** A table that no statement has named before is older than the transaction. */
  #find(name: string): Lineage | undefined {
    const folded = foldCase(name);
    if (!this.#tables.has(folded)) {
      this.#tables.set(folded, { origin: folded, renames: [] });
    }
    return this.#tables.get(folded);
  }

  #rename(from: string, to: string): void {
    const before = foldCase(from);
    const after = foldCase(to);
    const lineage = this.#find(before);
    if (lineage !== undefined) {
      this.#tables.set(before, undefined);
      this.#renamed.set(before, lineage);
      this.#tables.set(after, lineage.origin === undefined ? (this.#dropped.get(after) ?? lineage) : lineage);
      this.#names.set(after, to);
    }
  }

  #drop(name: string): void {
    const lineage = this.#find(name);
    if (lineage === undefined) {
      return;
    }
    this.#tables.set(name, undefined);
    this.#dropped.set(name, lineage);
    if (lineage.origin !== undefined) {
      this.#ended.add(lineage.origin);
    }
    // Some migrations rename the old table first, and copy its rows into a new one with the old name.
    const [former] = [...this.#renamed].find(([, renamed]) => renamed === lineage) ?? [];
    const next = former === undefined ? undefined : this.#tables.get(former);
    if (former !== undefined && next !== undefined && next.origin === undefined) {
      this.#tables.set(former, lineage);
    }
  }

  successors(): ReadonlyMap<string, TableSuccessor> {
    const found = new Map<string, TableSuccessor>(
      Array.from(this.#ended, (origin) => [origin, { name: undefined, renames: [] }]),
    );
    for (const [current, lineage] of this.#tables) {
      if (lineage?.origin !== undefined) {
        const { origin, renames } = lineage;
        const successor = { name: this.#names.get(current) ?? current, renames };
        if (found.has(origin)) {
          found.set(origin, { ...successor, isRebuilt: true });
        } else if (origin !== current || renames.length > 0) {
          found.set(origin, successor);
        }
      }
    }
    return found;
  }
}
