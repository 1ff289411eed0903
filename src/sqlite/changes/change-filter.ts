import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { checkRowCondition, RowExpression } from '../sql/row-condition.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { RowEvent, RowImage } from './row-event.ts';
import {
  findTableIgnoringCase,
  isStreamed,
  restartStreamHint,
  type StreamedTable,
  type StreamedTables,
  type TableReset,
} from './streamed-tables.ts';

export interface ChangeFilterOptions {
  /** Names of tables. Default: all. */
  readonly tables?: readonly string[] | undefined;
  /**
   * A condition for the rows of all these tables, or conditions by table; see `checkRowCondition`. A change is included if the row
   * meets it before or after it.
   */
  readonly where?: string | Readonly<Record<string, string>> | undefined;
  /** Continue when a table was dropped, renamed or rebuilt. Default: the stream ends, because a copy of the rows would be wrong. */
  readonly ignoreDrops?: boolean | undefined;
  /** Whether a stream that continues after a drop, rename or rebuild has an event for it. Default: false. */
  readonly reportsDrops?: boolean | undefined;
}

/** Reads the tables that the file has now, by their names. */
type ReadTables = () => ReadonlyMap<string, TableShape>;

/**
 * Selects the changes of a change stream (change data capture) by table and row content. A request uses the current names, but can resume
 * at an older position, so tables and columns may have been created or renamed in between.
 */
export class ChangeFilter implements Disposable {
  readonly #requestedTables: ReadonlySet<string> | undefined;
  /** All names in the request, by their lower-case form. */
  readonly #requestedNames: ReadonlyMap<string, string>;
  readonly #where: string | ReadonlyMap<string, string>;
  readonly #ignoresDrops: boolean;
  readonly #reportsDrops: boolean;
  /** The compiled row conditions, by the requested name of their table. */
  readonly #conditions = new Map<
    string,
    { readonly shape: TableShape; readonly condition: RowExpression | undefined }
  >();
  #readTables: ReadTables = () => new Map();
  /** Requested names that no table has had since the start. */
  #notYetCreated: ReadonlySet<string> = new Set();
  /** The requested names of tables that had another one at the start, or have one now. By `StreamedTable.id`. */
  readonly #requestedNamesById = new Map<number, string>();
  /** Tables with their requested names instead of the ones that they had. */
  readonly #aliasedTables = new WeakMap<StreamedTable, StreamedTable>();

  constructor({ tables, where = {}, ignoreDrops = false, reportsDrops = false }: ChangeFilterOptions) {
    const names = [...(tables ?? []), ...(typeof where === 'string' ? [] : Object.keys(where))];
    this.#requestedNames = new Map(names.map((name) => [foldCase(name), name]));
    this.#requestedTables = tables && new Set(tables.map(foldCase));
    this.#where =
      typeof where === 'string' ? where : new Map(Object.entries(where).map(([name, sql]) => [foldCase(name), sql]));
    this.#ignoresDrops = ignoreDrops;
    this.#reportsDrops = reportsDrops;
  }

  /**
   * Starts with the tables at the position of the consumer.
   * @throws QuorateError INVALID_ARGUMENT if the filter fits neither these tables nor those that the file has now
   */
  start(tables: StreamedTables, readTables: ReadTables): void {
    this.#readTables = readTables;
    this.#requestedNamesById.clear();
    this.#notYetCreated = new Set(
      [...this.#requestedNames.keys()].filter((name) => findTableIgnoringCase(tables, name) === undefined),
    );
    for (const name of this.#notYetCreated) {
      const shape = this.#findCurrentTable(name);
      if (shape === undefined) {
        throw new QuorateError('INVALID_ARGUMENT', `no such table: ${name}`, {
          hint: 'Changes are streamed from ordinary tables, not from views and virtual tables. Use the names that tables have now.',
          details: { table: name },
        });
      }
      this.#cachedCondition(name, shape);
    }
    for (const table of tables.values()) {
      if (this.includesTable(table)) {
        this.#conditionForTable(table);
      }
    }
  }

  /** Updates the filter for tables that a schema change has created, renamed or dropped. @throws QuorateError DIVERGED, INVALID_ARGUMENT */
  applySchemaChange(
    before: StreamedTables,
    after: StreamedTables,
    consumerMayHaveRows: (table: StreamedTable) => boolean,
  ): void {
    const next = new Map([...after.values()].map(({ id, shape }) => [id, shape]));
    for (const table of before.values()) {
      const to = next.get(table.id);
      if (to?.foldedName !== table.shape.foldedName) {
        this.#onDropOrRename(table, to, { mayHaveRows: consumerMayHaveRows(table) });
      }
    }
    this.#notYetCreated = new Set(
      [...this.#notYetCreated].filter((name) => findTableIgnoringCase(after, name) === undefined),
    );
  }

  /** Handles a table that loses its name. @param to the table with its new name; undefined if it was dropped */
  #onDropOrRename(table: StreamedTable, to: TableShape | undefined, consumer: { readonly mayHaveRows: boolean }): void {
    const isIncluded = this.includesTable(table);
    if (isIncluded && consumer.mayHaveRows && !this.#ignoresDrops) {
      throw this.#dropOrRenameError(table.shape, to);
    }
    if (to !== undefined && this.#notYetCreated.has(to.foldedName)) {
      this.#requestedNamesById.set(table.id, to.foldedName);
    } else if (to !== undefined && isIncluded && this.#requestedNames.has(this.#requestedName(table))) {
      this.#requestedNamesById.set(table.id, this.#requestedName(table));
    }
  }

  /**
   * The error that ends a stream because the consumer's copy would be wrong: the log has no deletions for a dropped table, and the consumer
   * has the rows of a renamed table under its old name.
   */
  #dropOrRenameError({ name, foldedName }: TableShape, to: TableShape | undefined): QuorateError {
    const details = { table: name };
    const isReplacedOrGone =
      to === undefined ||
      this.#findCurrentTable(to.foldedName) === undefined ||
      this.#findCurrentTable(foldedName) !== undefined;
    if (this.#requestedTables !== undefined && !isReplacedOrGone) {
      return new QuorateError('INVALID_ARGUMENT', `table ${name} was renamed to ${to.name}`, {
        hint: 'Use the new name, and continue at the same position.',
        details,
      });
    }
    const what =
      to === undefined
        ? 'dropped or rebuilt, and the log does not have its rows'
        : `renamed to ${to.name}, and copies have its rows under the old name`;
    return new QuorateError('DIVERGED', `table ${name} was ${what}`, {
      hint: `If you keep no copy, continue with ignoreDrops. Otherwise: ${restartStreamHint}`,
      details,
    });
  }

  /** Call this when a repair may have overwritten rows that the consumer has. @throws QuorateError DIVERGED if it keeps a copy of them */
  checkRepair(table: StreamedTable): void {
    if (this.includesTable(table) && !this.#ignoresDrops) {
      const { name } = table.shape;
      throw new QuorateError(
        'DIVERGED',
        `a repair may have overwritten rows of table ${name}, and the log does not have them`,
        {
          hint: `If you keep no copy, continue with ignoreDrops. Otherwise: ${restartStreamHint}`,
          details: { table: name },
        },
      );
    }
  }

  /** Whether the consumer gets an event about a whole table. */
  matchesReset(table: StreamedTable, reset: TableReset): boolean {
    // The changes of a table that gets the requested name have had that name all along.
    const isKnownByNewName = reset.reason === 'renamed' && foldCase(reset.renamedTo) === this.#requestedName(table);
    return this.includesTable(table) && !isKnownByNewName && (this.#reportsDrops || reset.reason === 'repaired');
  }

  /** A table that the file has now. */
  #findCurrentTable(name: string): TableShape | undefined {
    return [...this.#readTables().values()].find((shape) => shape.foldedName === name && isStreamed(shape));
  }

  #requestedName({ id, shape }: StreamedTable): string {
    return this.#requestedNamesById.get(id) ?? shape.foldedName;
  }

  includesTable({ id, shape }: StreamedTable): boolean {
    return (
      this.#requestedTables === undefined ||
      this.#requestedTables.has(shape.foldedName) ||
      this.#requestedNamesById.has(id)
    );
  }

  /** Whether a table is included, or may be after later records were read. */
  mayIncludeTable(table: StreamedTable): boolean {
    return this.#notYetCreated.size > 0 || this.includesTable(table);
  }

  /** Whether the table is included, and the row matches before or after the change, or may do so. */
  matchesChange({ table, before, after }: Pick<RowEvent, 'table' | 'before' | 'after'>): boolean {
    if (!this.includesTable(table)) {
      return false;
    }
    const condition = this.#conditionForTable(table);
    return condition === undefined || mayMatch(condition, after) || mayMatch(condition, before);
  }

  /** The change as the consumer knows its table: with the requested name. */
  withRequestedName(event: RowEvent): RowEvent {
    const { table } = event;
    const name = this.#requestedNames.get(this.#requestedNamesById.get(table.id) ?? '');
    if (name === undefined) {
      return event;
    }
    const aliased = this.#aliasedTables.get(table) ?? { ...table, shape: { ...table.shape, name } };
    this.#aliasedTables.set(table, aliased);
    return { ...event, table: aliased };
  }

  #conditionForTable(table: StreamedTable): RowExpression | undefined {
    return this.#cachedCondition(this.#requestedName(table), table.shape);
  }

  /** Undefined if all rows match, or the condition is about columns that the table did not have yet. */
  #cachedCondition(name: string, shape: TableShape): RowExpression | undefined {
    const sql = typeof this.#where === 'string' ? this.#where : this.#where.get(name);
    if (sql === undefined) {
      return undefined;
    }
    const cached = this.#conditions.get(name);
    if (cached?.shape === shape) {
      return cached.condition;
    }
    const condition = this.#compileCondition(name, shape, sql);
    cached?.condition?.[Symbol.dispose]();
    this.#conditions.set(name, { shape, condition });
    return condition;
  }

  /** @throws QuorateError INVALID_ARGUMENT if the condition fits the table neither at that time nor now */
  #compileCondition(name: string, shape: TableShape, sql: string): RowExpression | undefined {
    try {
      return compileRowCondition(shape, sql);
    } catch (error) {
      const current = this.#findCurrentTable(name);
      if (current === undefined || current.sql === shape.sql) {
        throw error;
      }
      compileRowCondition(current, sql)[Symbol.dispose]();
      return undefined;
    }
  }

  [Symbol.dispose](): void {
    for (const { condition } of this.#conditions.values()) {
      condition?.[Symbol.dispose]();
    }
  }
}

function mayMatch(condition: RowExpression, row: RowImage | undefined): boolean {
  if (row === undefined) {
    return false;
  }
  const values = [...row.key, ...row.values];
  return values.includes(undefined) || condition.isTrue(values as readonly StoredValue[]);
}

function compileRowCondition(shape: TableShape, sql: string): RowExpression {
  // This dummy expression only provides the names of all columns, including generated ones.
  using columns = new RowExpression(shape, 'NULL');
  // This refuses a condition that depends on more than the columns of one row, or that calls an expensive function.
  checkRowCondition(sql, { name: shape.name, columns: columns.columns });
  return new RowExpression(shape, sql);
}
