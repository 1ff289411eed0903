/**
 * The state of one client's transaction inside a batch (several transactions that share one SQLite commit), and the work at its end. That
 * work logs the *final state*, which is the values that no trigger can capture, such as `sqlite_sequence`, and drops the client's TEMP
 * objects.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import type { ConnectionCounters, Dialect, SqlValue } from '../driver/types.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { operationKinds, pragmaCodes, sequenceFlags } from '../encoding/operation-format.ts';
import { countFreePages, readAutoVacuumMode, vacuumMarker } from '../files/auto-vacuum.ts';
import { unknownCounters } from '../statements/connection-counters.ts';
import { hasTable, isInternalName } from '../tables/internal-schema.ts';
import {
  hideInternalStatistics,
  incrementSchemaVersion,
  sequencesSql,
  sequenceTable,
  statisticsSql,
} from '../tables/sqlite-tables.ts';
import { readRowsWithStrings } from '../tables/stored-rows.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { CaptureBuffer } from './capture-buffer.ts';
import type { FinalState } from './capture-strategy.ts';
import type { Savepoint } from './savepoint-stack.ts';

/** State of the open client transaction. */
export class ClientTransaction {
  /** Its savepoint, or the start of the batch; see `PrimaryConnection.beginClient`. */
  readonly startSavepoint: Savepoint;
  /** The schema when it began. */
  readonly schemaAtStart: SchemaSnapshot;
  /** The number of statements that ran without an error. */
  statementCount = 0;
  counters: ConnectionCounters = unknownCounters;
  /**
   * Whether the client keeps `changes()`, `total_changes()` and `last_insert_rowid()` between transactions, so that its results must have
   * them.
   */
  keepsCounters = false;
  dialect: Dialect = {};
  /** AUTOINCREMENT tables that may have new rows. */
  readonly touchedSequences = new Set<string>();
  /** All of sqlite_sequence must be logged: a statement wrote to it, or the schema changed. */
  logsAllSequences = false;
  changesSchema = false;
  /** TEMP objects were created; they are dropped at the end of the transaction. */
  usesTemp = false;
  /** A statement may have set `user_version` or `application_id`. */
  mayChangeHeader = false;
  /** A statement has changed the mode of auto-vacuum. */
  logsAutoVacuum = false;
  /** A statement has run an incremental vacuum. */
  logsFreePages = false;
  /** Whether the transaction imports rows or merges those of another primary, so that the multi-primary rules for clients do not apply. */
  isMerging = false;
  /** The statistics of the query planner before the first statement that may have changed them. */
  statisticsBefore: string | undefined;

  constructor(start: Savepoint, schema: SchemaSnapshot) {
    this.startSavepoint = start;
    this.schemaAtStart = schema;
  }

  /** Whether it has no savepoint, so that only a rollback of the whole batch undoes it. */
  get lacksSavepoint(): boolean {
    return this.startSavepoint.depth === 0;
  }

  /**
   * Marks state to be logged at the end of the transaction. Call this before a statement that may change it. A rollback leaves the marks,
   * which only logs an unchanged value.
   */
  markForLogging(db: DatabaseSync, { sequences, statistics, header }: FinalState): void {
    if (sequences === 'all') {
      this.logsAllSequences = true;
    } else {
      for (const name of sequences) {
        this.touchedSequences.add(name);
      }
    }
    if (statistics) {
      this.statisticsBefore ??= statisticsSql(db);
    }
    this.mayChangeHeader ||= header;
  }
}

/** Limit for small payloads: names and numbers of at most all AUTOINCREMENT tables. */
const payloadLimitBytes = 16 * 1024 * 1024;

/** Shared by all payloads, because a new buffer costs more than an INSERT. */
const writer = new ByteWriter(payloadLimitBytes);

/**
 * Appends the operations for the end of a transaction: values of sqlite_sequence, sqlite_stat1, user_version, application_id, and the
 * outcome of vacuums.
 */
export function appendFinalState(db: DatabaseSync, client: ClientTransaction, buffer: CaptureBuffer): void {
  const logsAllSequences = client.logsAllSequences || (client.changesSchema && client.touchedSequences.size > 0);
  const touchedPayload =
    logsAllSequences || client.touchedSequences.size === 0
      ? undefined
      : encodeTouchedSequences(db, client.touchedSequences);
  if (touchedPayload !== undefined) {
    buffer.append(operationKinds.sequences, touchedPayload);
  } else if (logsAllSequences || client.touchedSequences.size > 0) {
    appendAllSequences(db, buffer);
  }
  if (client.statisticsBefore !== undefined) {
    appendStatistics(db, client.statisticsBefore, buffer);
  }
  if (client.mayChangeHeader) {
    buffer.append(operationKinds.pragma, encodePragma(db, pragmaCodes.userVersion, 'user_version'));
    buffer.append(operationKinds.pragma, encodePragma(db, pragmaCodes.applicationId, 'application_id'));
  }
  if (client.logsAutoVacuum) {
    buffer.append(operationKinds.marker, vacuumMarker('mode', readAutoVacuumMode(db)));
  }
  if (client.logsFreePages) {
    buffer.append(operationKinds.marker, vacuumMarker('freePages', countFreePages(db)));
  }
}

function appendStatistics(db: DatabaseSync, before: string, buffer: CaptureBuffer): void {
  hideInternalStatistics(db);
  const statistics = statisticsSql(db);
  if (statistics !== before) {
    buffer.append(operationKinds.schema, Buffer.from(statistics));
    incrementSchemaVersion(db);
  }
}

/** Encodes a payload in the shared writer. The result is a view that is valid until the next call. */
function encodePayload(write: (target: ByteWriter) => void): Uint8Array {
  writer.truncate(0);
  write(writer);
  return writer.bytes.subarray(0, writer.length);
}

/**
 * All rows of sqlite_sequence. Clients can write several with one name, one without a name, or texts that are not UTF-8. Only SQL
 * can represent such rows in a form that earlier versions read, too.
 */
function appendAllSequences(db: DatabaseSync, buffer: CaptureBuffer): void {
  // `readRowsWithStrings` yields undefined for a row whose text a JavaScript string may not represent exactly.
  const rows = hasTable(db, 'sqlite_sequence')
    ? [...readRowsWithStrings(db, sequenceTable, {})].map((row) => row?.values)
    : [];
  const sequences = new Map(rows.map((values = []) => values as readonly SqlValue[] as [SqlValue, SqlValue]));
  if (sequences.size === rows.length && [...sequences.keys()].every((name) => typeof name === 'string')) {
    buffer.append(operationKinds.sequences, encodeAllSequences(sequences as Map<string, SqlValue>));
  } else {
    buffer.append(operationKinds.schema, Buffer.from(sequencesSql(db)));
  }
}

function encodeAllSequences(sequences: ReadonlyMap<string, SqlValue>): Uint8Array {
  return encodePayload((target) => {
    target.byte(sequenceFlags.complete);
    target.varint(sequences.size);
    for (const [name, seq] of sequences) {
      target.name(name);
      // This byte says that the table has a row in sqlite_sequence, whose value follows.
      target.byte(1);
      target.value(seq);
    }
  });
}

/** The payload with the sqlite_sequence rows of these tables; undefined if a table has several, because then all rows must be logged. */
function encodeTouchedSequences(db: DatabaseSync, names: ReadonlySet<string>): Uint8Array | undefined {
  const select = db.prepare('SELECT seq FROM main.sqlite_sequence WHERE name = ?', { readBigInts: true });
  const rows = [...names].map((name) => ({ name, found: select.all(name) }));
  return rows.some(({ found }) => found.length > 1)
    ? undefined
    : encodePayload((target) => {
        // The flags are empty, because these entries are not the whole content of sqlite_sequence.
        target.byte(0);
        target.varint(rows.length);
        for (const { name, found } of rows) {
          target.name(name);
          target.byte(found.length);
          for (const { seq } of found) {
            target.value(seq as SqlValue);
          }
        }
      });
}

function encodePragma(db: DatabaseSync, code: number, name: string): Uint8Array {
  const value = db.prepare(`PRAGMA main.${name}`, { readBigInts: true }).get()?.[name];
  return encodePayload((target) => {
    target.byte(code);
    target.value(value as SqlValue);
  });
}

/** TEMP objects last as long as the client transaction, so a transaction that only creates one is a mistake. */
export function refuseOnlyCreatingTemp(client: ClientTransaction): void {
  if (client.usesTemp && client.statementCount === 1) {
    throw new QuorateError('UNSUPPORTED_STATEMENT', 'TEMP objects are dropped at the end of each transaction', {
      hint: 'Create and use it in one interactive transaction or batch, or use an ordinary table.',
    });
  }
}

const hidingTempSql = `
  SELECT hiding.name FROM temp.sqlite_schema AS hiding JOIN main.sqlite_schema AS hidden ON hidden.name = hiding.name COLLATE NOCASE
  WHERE hiding.type IN ('table', 'view') AND hidden.type IN ('table', 'view') AND hiding.name NOT GLOB 'sqlite_*'`;

/**
 * A client whose connection outlasts the transaction expects its TEMP tables to stay. Its next statement fails if it uses one, unless the
 * database has a table with that name, which it would then change.
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function refuseHidingTemp(db: DatabaseSync, client: ClientTransaction): void {
  const name = client.usesTemp && client.keepsCounters ? db.prepare(hidingTempSql).get()?.name : undefined;
  if (name !== undefined) {
    const message = `temp.${name} ends with this transaction, so later statements would use main.${name} instead`;
    throw new QuorateError('UNSUPPORTED_STATEMENT', message, {
      hint: 'Drop it before the commit, or give it another name.',
    });
  }
}

/**
 * Drops everything that a client transaction has left in the temp schema, where it would hide tables from other clients. Foreign
 * keys stay deferred, because switching that off would make SQLite forget violations.
 */
export function dropTempObjects(db: DatabaseSync): void {
  const schema = db.prepare("SELECT type, name FROM temp.sqlite_schema WHERE type IN ('table', 'view')");
  const objects = schema.all().map(({ type, name }) => ({ type: String(type), name: String(name) }));
  // Otherwise a parent could not be dropped before its children.
  db.exec('PRAGMA defer_foreign_keys = ON');
  for (const { type, name } of objects) {
    if (name !== sequenceTableName && !isInternalName(name)) {
      db.exec(`DROP ${type} temp.${quoteIdentifier(name)}`);
    }
  }
  if (objects.some(({ name }) => name === sequenceTableName)) {
    dropSequenceTable(db);
  }
}

const sequenceTableName = 'sqlite_sequence';

/** Once a TEMP table was AUTOINCREMENT, SQLite keeps this table and refuses to drop it under its own name. */
function dropSequenceTable(db: DatabaseSync): void {
  db.exec(`
    PRAGMA writable_schema = ON;
    UPDATE temp.sqlite_schema SET name = 'unused', tbl_name = 'unused', sql = 'CREATE TABLE unused (name, seq)'
      WHERE name = '${sequenceTableName}';
    PRAGMA writable_schema = RESET;
    DROP TABLE temp.unused;`);
}
