/** Reads the conflict log, and builds the SQL that applies a lost write after all. */
import {
  hexOf,
  quoteIdentifier,
  quoteString,
  type ReadableRow,
  type ReadableValue,
  rowidNames,
} from '../formats/interface.ts';

/** Selects the rows for `conflictOf`. It names no columns, because earlier versions and subscribers lack the last ones. */
export const conflictsSql = 'SELECT * FROM quorate_conflicts';

/** Replaces the name of a hidden rowid in the key of a conflict when a migration has renumbered the rows. No column of the key remains. */
export const formerRowid = 'former rowid';

/** Who has written a version of a row. */
export interface Writer {
  /** A member, or `hub`. */
  readonly name: string;
  readonly at: string;
  /** The transaction of the hub that contains it. */
  readonly tx: number;
}

/** Who has written the versions of a row, as far as that is known. */
export interface Writers {
  readonly kept?: Writer | undefined;
  readonly lost?: Writer | undefined;
}

/** A change that was lost. */
export interface Conflict {
  readonly id: number;
  readonly at: string;
  readonly member: string;
  readonly table: string;
  readonly key: ReadableRow;
  readonly rule: string;
  /** Null if the row is deleted. */
  readonly kept: ReadableRow | null;
  /** Null if the lost change was a deletion. */
  readonly lost: ReadableRow | null;
  /** When the lost change was written again. */
  readonly appliedAt: string | null;
  readonly writers: Writers;
}

export function conflictOf(row: readonly unknown[]): Conflict {
  const [id, at, member, table, key, rule, kept, lost, appliedAt, , writers] = row;
  return {
    id: Number(id),
    at: String(at),
    member: String(member),
    table: String(table),
    rule: String(rule),
    key: parse(key) ?? {},
    kept: parse(kept),
    lost: parse(lost),
    appliedAt: typeof appliedAt === 'string' ? appliedAt : null,
    writers: parse(writers) ?? {},
  };
}

function parse<Value = ReadableRow>(value: unknown): Value | null {
  return typeof value === 'string' ? (JSON.parse(value) as Value) : null;
}

/** Groups conflicts by transaction. Those of one transaction are consecutive, and have the same member and time. */
export function byTransaction(conflicts: readonly Conflict[]): Conflict[][] {
  const transactions: Conflict[][] = [];
  for (const conflict of conflicts) {
    const last = transactions.at(-1);
    if (last?.[0]?.member === conflict.member && last[0].at === conflict.at) {
      last.push(conflict);
    } else {
      transactions.push([conflict]);
    }
  }
  return transactions;
}

/** Why lost values cannot be written again, and what to do. */
export interface Obstacle {
  readonly message: string;
  readonly hint: string;
  /** Whether `isForced` overrides this obstacle. */
  readonly yieldsToForce: boolean;
}

/** Runs a query. */
type Read = (sql: string) => Promise<readonly (readonly unknown[])[]>;

/**
 * The statements that write the lost values of conflicts again, for one transaction: they change the rows, or insert them if they are
 * deleted. If a row has changed since it was read, `isConcurrentChangeError` is true for their error.
 * @param isForced overwrite later changes, or apply conflicts again
 */
export async function restorationOf(
  read: Read,
  database: string,
  conflicts: readonly Conflict[],
  isForced: boolean,
): Promise<{ readonly statements: readonly string[]; readonly obstacles: readonly Obstacle[] }> {
  // Triggers are off, because their effects were merged or are conflicts of their own. Foreign keys are deferred, because a child can come
  // before its parent.
  const statements = ['PRAGMA quorate_triggers = OFF', 'PRAGMA defer_foreign_keys = ON'];
  const obstacles: Obstacle[] = [];
  for (const conflict of conflicts) {
    const lostRow = await lostRowOf(read, database, conflict);
    const obstacle = isForced || lostRow !== undefined ? undefined : await obstacleOf(read, database, conflict);
    const change = lostRow ?? (await changeFor(read, database, conflict, isForced || obstacle !== undefined));
    if (typeof change === 'object') {
      obstacles.push(change);
    } else if (obstacle !== undefined) {
      obstacles.push(obstacle);
    } else {
      statements.push(...withConfirmation(conflict, change));
    }
  }
  return { statements, obstacles };
}

/**
 * Appends the statement that marks a conflict as applied. If the row or its rowid has changed since it was read, that statement sets the
 * NOT NULL column `at` to NULL, which aborts the transaction.
 */
function withConfirmation({ id }: Conflict, change: string | undefined): string[] {
  const now = "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')";
  const conditions = [...(change === undefined ? [] : ['changes() > 0']), `key -> '$."${formerRowid}"' IS NULL`];
  const applied = `UPDATE quorate_conflicts SET applied_at = ${now}, at = iif(${conditions.join(' AND ')}, at, NULL) WHERE id = ${id}`;
  return change === undefined ? [applied] : [change, applied];
}

/** Whether the statements of `restorationOf` have failed because a row changed after it was read. See `withConfirmation`. */
export function isConcurrentChangeError({ message }: { readonly message: string }): boolean {
  return message.includes('quorate_conflicts.at');
}

/** Returns an obstacle if a migration has invalidated the key of a conflict, so that it could lead to another row. */
async function lostRowOf(read: Read, database: string, conflict: Conflict): Promise<Obstacle | undefined> {
  const { id, table, key, rule } = conflict;
  const isLost =
    rule === 'rebuilt' || formerRowid in key || (rule === 'schema' && (await findsByRowid(read, conflict)));
  return isLost
    ? {
        message: `a migration has changed the rowids or keys of ${table}, so conflict ${id} no longer identifies its row`,
        hint: `Find the row and repeat the change yourself; the values are in: quorate conflicts show ${database} ${id}`,
        yieldsToForce: false,
      }
    : undefined;
}

/** Whether a row of the current table has the hidden rowid that a conflict names. */
async function findsByRowid(read: Read, conflict: Conflict): Promise<boolean> {
  const [name = ''] = Object.keys(conflict.key);
  const isHidden = rowidNames.includes(name) && !(await columnsOf(read, conflict.table)).includes(name);
  return isHidden && (await read(comparison(conflict, {}))).length > 0;
}

async function columnsOf(read: Read, table: string): Promise<string[]> {
  const columns = await read(`SELECT name FROM pragma_table_info(${readableLiteral(table)})`);
  return columns.map(([name]) => String(name));
}

/** Returns an obstacle if the conflict was applied already, or the row has changed since the conflict. */
async function obstacleOf(read: Read, database: string, conflict: Conflict): Promise<Obstacle | undefined> {
  const { id, table, key, rule, kept, lost, appliedAt } = conflict;
  const force = `quorate conflicts apply ${database} ${id} --force`;
  if (appliedAt !== null) {
    const message = `conflict ${id} was already applied at ${appliedAt}`;
    return { message, hint: `To apply it again: ${force}`, yieldsToForce: true };
  }
  const expected = overwritten(conflict);
  const [row] = await read(comparison(conflict, expected));
  if (rule === 'schema' && row !== undefined) {
    // The hub has not looked for the row, so the conflict does not say what it had.
    const message = `${table} ${valuesText(key)} exists, but a migration has replaced the table or its key, so it may be another row`;
    return { message, hint: `Check the row. To overwrite it: ${force}`, yieldsToForce: true };
  }
  const changes = Object.entries(expected).flatMap(([column, value], i) => {
    const [isSame, current] = row?.slice(2 * i + 1) ?? [1];
    return Number(isSame) === 1 ? [] : [`${column} ${readableLiteral(value)} → ${String(current)}`];
  });
  if (row === undefined && kept !== null && lost !== null) {
    changes.push('it is deleted');
  } else if (row !== undefined && kept === null) {
    changes.push('it exists again');
  }
  return changes.length === 0
    ? undefined
    : {
        message: `${table} ${valuesText(key)} has changed since this conflict (${changes.join(', ')})`,
        hint: `To overwrite it: ${force}`,
        yieldsToForce: true,
      };
}

/** The statement that writes the lost values of a conflict again; undefined if there is nothing to do. */
async function changeFor(
  read: Read,
  database: string,
  conflict: Conflict,
  isForced: boolean,
): Promise<string | Obstacle | undefined> {
  const { id, table, key, lost } = conflict;
  const expected = isForced ? {} : overwritten(conflict);
  const exists = (await read(comparison(conflict, {}))).length > 0;
  if (exists) {
    return lost === null ? deletion(conflict, expected) : update(conflict, lost, expected);
  }
  if (lost === null) {
    return undefined;
  }
  const missing = (await columnsOf(read, table)).filter((name) => !(name in lost) && !(name in key));
  return missing.length === 0
    ? insertion(conflict, lost)
    : {
        message: `the row is deleted, and the lost change has no ${missing.join(', ')}`,
        hint: `Insert the row yourself; the lost values are in: quorate conflicts show ${database} ${id}`,
        yieldsToForce: false,
      };
}

/**
 * The values that writing the lost change again would overwrite. Columns with the rule `sum` are not among them, because their amount is
 * added to the current value.
 */
export function overwritten({ kept, lost }: Conflict): ReadableRow {
  const isReplaced = (column: string) => lost === null || (column in lost && !isDifference(lost[column]));
  return Object.fromEntries(Object.entries(kept ?? {}).filter(([column]) => isReplaced(column)));
}

/** Queries whether each of these values of a row is still the same, and the current value as text. */
function comparison({ table, key }: Conflict, values: ReadableRow): string {
  const columns = Object.entries(values).map(([column, value]) => {
    return `${quoteIdentifier(column)} IS ${readableLiteral(value)}, quote(${quoteIdentifier(column)})`;
  });
  return `SELECT ${['1', ...columns].join(', ')} FROM ${quoteIdentifier(table)} WHERE ${condition(key)}`;
}

/** @param expected the row is only changed if it has these values */
export function update({ table, key }: Conflict, values: ReadableRow, expected: ReadableRow = {}): string {
  const changes = Object.entries(Object.keys(values).length === 0 ? key : values);
  const assignments = changes.map(([column, value]) => assignment(quoteIdentifier(column), value));
  return `UPDATE ${quoteIdentifier(table)} SET ${assignments.join(', ')} WHERE ${condition(key, expected)}`;
}

export function insertion({ table, key }: Conflict, values: ReadableRow): string {
  const row = { ...key, ...values };
  const columns = Object.keys(row).map(quoteIdentifier);
  return `INSERT INTO ${quoteIdentifier(table)} (${columns.join(', ')}) VALUES (${Object.values(row).map(readableLiteral).join(', ')})`;
}

/** @param expected the row is only deleted if it has these values */
export function deletion({ table, key }: Conflict, expected: ReadableRow = {}): string {
  return `DELETE FROM ${quoteIdentifier(table)} WHERE ${condition(key, expected)}`;
}

/** Values for display: `name = 'Cup', price = 8.0`. */
export function valuesText(row: ReadableRow): string {
  return Object.entries(row)
    .map(([column, value]) => assignment(column, value))
    .join(', ');
}

function assignment(column: string, value: ReadableValue): string {
  return `${column} = ${isDifference(value) ? `${column} + ` : ''}${readableLiteral(value)}`;
}

/** Whether a value is what a member has added to a column with the rule `sum`. */
function isDifference(value: ReadableValue | undefined): value is { readonly sum: string } {
  return typeof value === 'object' && value !== null && 'sum' in value;
}

function condition(...rows: readonly ReadableRow[]): string {
  return rows
    .flatMap((row) => Object.entries(row))
    .map(([column, value]) => `${quoteIdentifier(column)} IS ${readableLiteral(value)}`)
    .join(' AND ');
}

/** A value as an exact SQL literal. */
export function readableLiteral(value: ReadableValue): string {
  if (value === null || typeof value === 'number') {
    return String(value ?? 'NULL');
  }
  if (typeof value === 'string') {
    // SQLite ends a literal at a NUL.
    return value.includes('\0') ? bytesAsText(hexOf(new TextEncoder().encode(value))) : quoteString(value);
  }
  const { sum, integer, real, blob, textBytes } = value;
  if (real !== undefined) {
    // A whole number needs a decimal point to stay REAL.
    const text = real.replace('Infinity', '9e999');
    return text.includes('e') ? text : `${text}.0`;
  }
  return textBytes === undefined ? (sum ?? integer ?? `X'${blob}'`) : bytesAsText(textBytes);
}

function bytesAsText(hex: string): string {
  return `CAST(X'${hex}' AS TEXT)`;
}
