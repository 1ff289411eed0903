import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { type Place, placeText } from './file-record.ts';
import type { ImportRow } from './import-report.ts';
import { type OnRefusal, type RowBatch, throwRefusal } from './row-batches.ts';
import { type RowStatement, rowStatements } from './row-statements.ts';
import type { ImportJob } from './table-file.ts';
import type { RunStatements, SqlResult } from './target-table.ts';

/** What has happened to the rows of a file. */
export class RowCounts {
  inserted = 0;
  updated = 0;
  /** Rows that the table had already, and that stay as they are. */
  unchanged = 0;

  get total(): number {
    return this.inserted + this.updated + this.unchanged;
  }

  /** Counts rows that were stored by these statements. */
  add(rows: number, statements: readonly RowStatement[], results: readonly SqlResult[]): void {
    this.unchanged += rows;
    for (const [i, { counts, changes: known }] of statements.entries()) {
      if (counts !== 'nothing') {
        const changes = known ?? Number(results[i]?.changes ?? 0);
        this[counts] += changes;
        this.unchanged -= changes;
      }
    }
  }
}

/** Stores batches in an open transaction. SQLite does not say which row of a statement it refuses, so the halves of a batch show that. */
export class RowStore {
  readonly #job: ImportJob;
  readonly #run: RunStatements;
  readonly #onRefusal: OnRefusal;
  readonly counts = new RowCounts();

  constructor(job: ImportJob, run: RunStatements, onRefusal: OnRefusal = throwRefusal) {
    this.#job = job;
    this.#run = run;
    this.#onRefusal = onRefusal;
  }

  /** @throws QuorateError what `run` throws, with the lines; what `onRefusal` throws */
  async store({ rows, statements }: RowBatch): Promise<void> {
    const schema = statements.filter(({ counts }) => counts === 'nothing');
    if (schema.length > 0) {
      await this.#run(schema);
    }
    if (rows.length > 0) {
      await this.#storeRows(rows, statements.slice(schema.length));
    }
  }

  async #storeRows(rows: readonly ImportRow[], statements: readonly RowStatement[]): Promise<void> {
    const refusal = await this.#attempt(rows, statements);
    if (refusal === undefined) {
      return;
    }
    // A row that refers to a later one of the same statement would be refused without it.
    const mayNeedLaterRows = this.#job.table.refersToItself && refusal.message.includes('FOREIGN KEY');
    if (rows.length === 1 || mayNeedLaterRows) {
      return this.#onRefusal(withPlaces(this.#withRemedy(refusal), rows));
    }
    const middle = rows.length >> 1;
    for (const half of [rows.slice(0, middle), rows.slice(middle)]) {
      await this.#storeRows(half, rowStatements(this.#job, half));
    }
  }

  #withRemedy(refusal: QuorateError): QuorateError {
    const { code, message, details } = refusal;
    const { options, remedies } = this.#job;
    if (remedies.onConflict === undefined || !message.includes('UNIQUE') || (options.onConflict ?? 'fail') !== 'fail') {
      return refusal;
    }
    const hint = `Keep or update rows that exist with ${remedies.onConflict}.`;
    return new QuorateError(code, message, { cause: refusal, details, hint });
  }

  /** Stores all rows, or none and returns why SQLite refuses one. */
  async #attempt(rows: readonly ImportRow[], statements: readonly RowStatement[]): Promise<QuorateError | undefined> {
    const release = { sql: 'RELEASE import_rows', parameters: [] };
    try {
      const results = await this.#run([{ sql: 'SAVEPOINT import_rows', parameters: [] }, ...statements]);
      await this.#run([release]);
      this.counts.add(rows.length, statements, results.slice(1));
      return undefined;
    } catch (thrown) {
      const error = asQuorateError(thrown);
      const fail = () => Promise.reject(withPlaces(error, rows));
      if (!isRefusal(error)) {
        return await fail();
      }
      // This fails if a trigger has rolled back the whole transaction. Further statements would then each be committed.
      await this.#run([{ sql: 'ROLLBACK TO import_rows', parameters: [] }, release]).catch(fail);
      return error;
    }
  }
}

/** Whether SQLite has refused the values of a row. A key that is no integer in an INTEGER PRIMARY KEY is not reported as a constraint. */
function isRefusal({ code, message }: QuorateError): boolean {
  return code === 'CONSTRAINT_VIOLATION' || message.includes('datatype mismatch');
}

/** Puts the lines of the rows that an error is about before its message. */
function withPlaces(cause: QuorateError, rows: readonly Place[]): QuorateError {
  const first = rows[0];
  const last = rows.at(-1);
  if (first === undefined || last === undefined) {
    return cause;
  }
  const lines = first.line === last.line ? `line ${first.line}` : `lines ${first.line} to ${last.line}`;
  return new QuorateError(cause.code, `${first === last ? placeText(first) : lines}: ${cause.message}`, {
    cause,
    hint: cause.hint,
    details: { ...cause.details, ...(first === last && { line: first.line }) },
  });
}
