import { QuorateError } from '../errors/interface.ts';
import type {
  NamedValue,
  SqlResult,
  SqlStatement,
  TransactionBegin,
  Value,
  ConnectionCounters as WireCounters,
} from '../proto/interface.ts';
import type {
  ConnectionCounters,
  SqlParameters,
  SqlValue,
  Statement,
  StatementResult,
  TransactionPragmas,
} from '../sqlite/interface.ts';
import { autoVacuumModeOf, counterNames } from '../sqlite/interface.ts';

/** A result as received: integers are always bigint, so that no precision is lost. */
export interface QueryResult {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly SqlValue[])[];
  readonly changes: bigint;
  readonly lastInsertRowid: bigint;
}

const nullValue: Value = { kind: { $case: 'null', value: true } };

function toWireValue(value: SqlValue, exactNumbers = false): Value {
  switch (typeof value) {
    case 'bigint':
      return { kind: { $case: 'integer', value } };
    case 'number':
      // Quorate stores whole numbers as INTEGER; -0 is not one.
      return !exactNumbers && Number.isSafeInteger(value) && !Object.is(value, -0)
        ? { kind: { $case: 'integer', value: BigInt(value) } }
        : { kind: { $case: 'real', value } };
    case 'string':
      return { kind: { $case: 'text', value } };
    default:
      return value === null
        ? nullValue
        : { kind: { $case: 'blob', value: Buffer.from(value.buffer, value.byteOffset, value.byteLength) } };
  }
}

function fromWireValue(value: Value | undefined): SqlValue {
  const kind = value?.kind;
  if (kind === undefined) {
    throw new QuorateError('PROTOCOL_ERROR', 'received a value without a type');
  }
  return kind.$case === 'null' ? null : kind.value;
}

function isPositional(parameters: SqlParameters): parameters is readonly SqlValue[] {
  return Array.isArray(parameters);
}

/** The fields of a request that set pragmas. */
type WirePragmas = Pick<
  TransactionBegin,
  'foreignKeysOff' | 'legacyAlterTable' | 'deferForeignKeys' | 'doubleQuotedStringsOff' | 'furtherPragmas'
>;

export function toWirePragmas(pragmas: TransactionPragmas = {}): WirePragmas {
  const { foreignKeys = true, legacyAlterTable = false, deferForeignKeys = false } = pragmas;
  const doubleQuotedStringsOff = pragmas.doubleQuotedStrings === false || undefined;
  return {
    foreignKeysOff: !foreignKeys,
    legacyAlterTable,
    deferForeignKeys,
    doubleQuotedStringsOff,
    furtherPragmas: toFurtherPragmas(pragmas),
  };
}

function toFurtherPragmas(pragmas: TransactionPragmas): WirePragmas['furtherPragmas'] {
  const { trustedSchema, maxPageCount, journalSizeLimit, autoVacuum } = pragmas;
  const isDefault = (trustedSchema ?? maxPageCount ?? journalSizeLimit ?? autoVacuum) === undefined;
  return isDefault ? undefined : { trustedSchema, maxPageCount, journalSizeLimit, autoVacuum };
}

function fromFurtherPragmas(wire: WirePragmas['furtherPragmas']): TransactionPragmas {
  const { trustedSchema, maxPageCount, journalSizeLimit, autoVacuum } = wire ?? {};
  const mode = autoVacuum === undefined ? undefined : autoVacuumModeOf(String(autoVacuum));
  // SQLite ignores a limit of 0 pages.
  return wire === undefined
    ? {}
    : { trustedSchema, maxPageCount: maxPageCount || undefined, journalSizeLimit, autoVacuum: mode };
}

/** Returns undefined if all pragmas have their defaults. */
export function fromWirePragmas(wire: WirePragmas): TransactionPragmas | undefined {
  const { foreignKeysOff, legacyAlterTable, deferForeignKeys, doubleQuotedStringsOff } = wire;
  return foreignKeysOff || legacyAlterTable || deferForeignKeys || doubleQuotedStringsOff || wire.furtherPragmas
    ? {
        foreignKeys: !foreignKeysOff,
        legacyAlterTable,
        deferForeignKeys,
        doubleQuotedStrings: !doubleQuotedStringsOff,
        ...fromFurtherPragmas(wire.furtherPragmas),
      }
    : undefined;
}

function toWireCounters(counters: ConnectionCounters | undefined): WireCounters | undefined {
  if (counters === undefined) {
    return undefined;
  }
  const { changes, totalChanges, lastInsertRowid, unknown = [] } = counters;
  return { changes: BigInt(changes), totalChanges: BigInt(totalChanges), lastInsertRowid, unknown: [...unknown] };
}

/** The field `counters` of a statement or result, if it has one. */
function fromWireCounters(wire: WireCounters | undefined): Pick<Statement, 'counters'> {
  if (wire === undefined) {
    return {};
  }
  const values = {
    changes: Number(wire.changes),
    totalChanges: Number(wire.totalChanges),
    lastInsertRowid: wire.lastInsertRowid,
  };
  const unknown = counterNames.filter((name) => wire.unknown.includes(name));
  return { counters: unknown.length === 0 ? values : { ...values, unknown } };
}

/** Encodes a statement with its parameters for an ExecuteRequest. */
export function toWireStatement(statement: Statement): SqlStatement {
  const { sql, parameters = [], exactNumbers = false, distrustsSchema } = statement;
  const counters = toWireCounters(statement.counters);
  const wire = (value: SqlValue) => toWireValue(value, exactNumbers);
  if (isPositional(parameters)) {
    return { sql, positional: parameters.map(wire), named: [], exactNumbers, counters, distrustsSchema };
  }
  const named = Object.entries(parameters).map(([name, value]): NamedValue => ({ name, value: wire(value) }));
  return { sql, positional: [], named, exactNumbers, counters, distrustsSchema };
}

/** @throws QuorateError INVALID_ARGUMENT for a statement with both positional and named parameters */
export function fromWireStatement(statement: SqlStatement): Statement {
  const { sql, positional, named, exactNumbers } = statement;
  const trust = statement.distrustsSchema === true ? { distrustsSchema: true } : {};
  const plain = { sql, ...fromWireCounters(statement.counters), ...trust };
  if (named.length === 0) {
    return positional.length === 0 ? plain : { ...plain, parameters: positional.map(fromWireValue), exactNumbers };
  }
  if (positional.length > 0) {
    throw new QuorateError('INVALID_ARGUMENT', 'a statement has both positional and named parameters', {
      hint: 'Use only one kind.',
    });
  }
  const parameters = Object.fromEntries(named.map(({ name, value }) => [name, fromWireValue(value)]));
  return { ...plain, parameters, exactNumbers };
}

/**
 * Encodes a result for an ExecuteResponse. It must have been read with integers as bigint: numbers are sent as REAL, even whole
 * ones.
 */
export function toWireResult(result: StatementResult): SqlResult {
  return {
    columns: [...result.columns],
    columnTypes: result.columnTypes.map((type) => type ?? ''),
    rows: result.rows.map((row) => ({ values: row.map(toWireResultValue) })),
    changes: BigInt(result.changes),
    lastInsertRowid: result.lastInsertRowid,
    counters: toWireCounters(result.counters),
  };
}

function toWireResultValue(value: SqlValue): Value {
  return typeof value === 'number' ? { kind: { $case: 'real', value } } : toWireValue(value);
}

export function fromWireResult(result: SqlResult): QueryResult {
  const { columns, changes, lastInsertRowid } = result;
  return { columns, rows: result.rows.map((row) => row.values.map(fromWireValue)), changes, lastInsertRowid };
}

/** Decodes a result for the layers below. */
export function fromWireStatementResult(result: SqlResult): StatementResult {
  const { columns, rows, changes, lastInsertRowid } = fromWireResult(result);
  const columnTypes = result.columnTypes.map((type) => (type === '' ? null : type));
  return {
    columns,
    columnTypes,
    rows,
    changes: Number(changes),
    lastInsertRowid,
    ...fromWireCounters(result.counters),
  };
}
