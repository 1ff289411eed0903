import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import type { Row } from '../../api/interface.ts';
import { PrimaryConnection } from '../connections/primary-connection.ts';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicaConnection } from '../connections/replica-connection.ts';
import type { CapturedTransaction, SqlParameters, Statement, StatementResult } from '../driver/types.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import { type LogicalDigest, logicalDigest } from '../snapshots/pinned-snapshot.ts';

/** A statement as its text alone, with positional parameters, or whole. */
export type Sql = string | readonly [string, SqlParameters] | Statement;

export function statementOf(sql: Sql): Statement {
  if (typeof sql === 'string') {
    return { sql };
  }
  return Array.isArray(sql) ? { sql: sql[0], parameters: sql[1] } : (sql as Statement);
}

/** The records of a transaction, in memory. */
export function recordsOf({ earlier, ...last }: CapturedTransaction): CapturedTransaction[] {
  using chunks = earlier?.chunks;
  return [...Array.from(chunks ?? [], (operations) => ({ operations, schemaHash: earlier?.schemaHash ?? 0n })), last];
}

/** A primary and a replica in a temporary folder; everything captured on the one is applied to the other. */
export class ReplicatedPair implements Disposable {
  readonly directory: string;
  primary: PrimaryConnection;
  replica: ReplicaConnection;
  /** All that was captured, for replicas that start from nothing. */
  readonly captured: CapturedTransaction[] = [];
  readonly #options: PrimaryOptions;
  #primaryFile: string;
  #replicaFile: string;

  /** @param parent the folder in which the pair gets its own */
  constructor(options: PrimaryOptions = {}, parent = os.tmpdir()) {
    this.#options = options;
    this.directory = fs.mkdtempSync(path.join(parent, 'quorate-sqlite-'));
    this.#primaryFile = path.join(this.directory, 'one.sqlite');
    this.#replicaFile = path.join(this.directory, 'two.sqlite');
    this.primary = PrimaryConnection.open(this.#primaryFile, options);
    this.replica = ReplicaConnection.open(this.#replicaFile);
  }

  get primaryFile(): string {
    return this.#primaryFile;
  }

  get replicaFile(): string {
    return this.#replicaFile;
  }

  /** Runs one client transaction on the primary and applies it; the result of its last statement. */
  run(...statements: Sql[]): StatementResult {
    return this.runWith({}, ...statements);
  }

  /** The same, with options of the transaction. */
  runWith(options: Parameters<PrimaryConnection['begin']>[0], ...statements: Sql[]): StatementResult {
    const { result, captured } = this.#capture(options, statements);
    this.apply(...recordsOf(captured));
    return result;
  }

  /** Runs one client transaction on the primary only; an error undoes it and is thrown. */
  capture(...statements: Sql[]): { result: StatementResult; captured: CapturedTransaction } {
    return this.#capture({}, statements);
  }

  #capture(options: Parameters<PrimaryConnection['begin']>[0], statements: readonly Sql[]) {
    this.primary.begin(options);
    try {
      this.primary.beginClient();
      const results = statements.map((sql) => this.primary.run(statementOf(sql)));
      const captured = this.primary.endClient();
      this.primary.commit();
      this.captured.push(captured);
      return { result: results.at(-1) as StatementResult, captured };
    } catch (error) {
      this.primary.abortClient();
      this.primary.rollback();
      throw error;
    }
  }

  /** Applies the records of one transaction to the replica. */
  apply(...records: readonly CapturedTransaction[]): void {
    this.replica.begin();
    try {
      for (const { operations, schemaHash } of records) {
        this.replica.apply(operations, schemaHash);
      }
      this.replica.commit();
    } catch (error) {
      this.replica.rollback();
      throw error;
    }
  }

  digests(): { primary: LogicalDigest; replica: LogicalDigest } {
    return { primary: logicalDigest(this.#primaryFile), replica: logicalDigest(this.#replicaFile) };
  }

  /** The replica holds what the primary holds, to the byte. */
  assertEqual(message = 'the replica equals the primary'): void {
    const { primary, replica } = this.digests();
    assert.equal(Buffer.from(replica.digest).toString('hex'), Buffer.from(primary.digest).toString('hex'), message);
  }

  queryPrimary(sql: string): Row[] {
    return query(this.#primaryFile, sql);
  }

  queryReplica(sql: string): Row[] {
    return query(this.#replicaFile, sql);
  }

  /** Reads what statements of clients may not: tables of Quorate. */
  inspectReplica(sql: string): Row[] {
    using db = new DatabaseSync(this.#replicaFile, { readOnly: true });
    return db
      .prepare(sql)
      .all()
      .map((row) => ({ ...row })) as Row[];
  }

  /** VACUUM, as a primary and its replica do it. */
  compact(): void {
    this.primary.compact();
    this.run('VACUUM');
    assert.equal(this.replica.consumeCompactionRequest(), true);
    assert.equal(this.replica.consumeCompactionRequest(), false);
    this.replica.compact();
  }

  /** What a primary does when SQLite has refused to commit records that are in the log: it opens its file again, and applies them. */
  recover(records: readonly CapturedTransaction[]): void {
    this.primary.close();
    {
      using recovery = ReplicaConnection.open(this.#primaryFile);
      recovery.begin();
      for (const { operations, schemaHash } of records) {
        recovery.apply(operations, schemaHash);
      }
      recovery.commit();
    }
    this.primary = PrimaryConnection.open(this.#primaryFile, this.#options);
  }

  /** The replica becomes the primary, and the primary its replica. */
  swapRoles(): void {
    this.primary.close();
    this.replica.close();
    [this.#primaryFile, this.#replicaFile] = [this.#replicaFile, this.#primaryFile];
    this.primary = PrimaryConnection.open(this.#primaryFile, this.#options);
    this.replica = ReplicaConnection.open(this.#replicaFile);
  }

  [Symbol.dispose](): void {
    this.primary.close();
    this.replica.close();
    fs.rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Rows as plain objects, so that they compare with literals. */
function query(file: string, sql: string): Row[] {
  using connection = ReadConnection.open(file);
  return connection.all(sql).map((row) => ({ ...row }));
}
