/** `quorate query --databases`: runs one statement on each database, and prints the rows with the name of their database. */
import { createHash, randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import type { SelectedDatabase } from '../../admin/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { formatNames, TableWriter } from '../../formats/interface.ts';
import type { ExecuteOptions, NodeClient, QueryResult } from '../../grpc-client/interface.ts';
import {
  type DatabaseFailures,
  forEachDatabase,
  groupFailures,
  NodeCircuitBreaker,
  requireSelection,
} from '../../migrations/interface.ts';
import { readStatements, type SqlValue, type Statement } from '../../sqlite/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { executeCancellably } from '../shell/cancellable-sql.ts';
import { type Streams, toJson } from '../terminal/output.ts';
import { confirmByName } from '../terminal/prompts.ts';
import { valuesTable } from '../terminal/sql-values.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { countFailed, countText, databasesText, failuresText, requireNoFailures } from './report-text.ts';
import { serverDatabases } from './server-databases.ts';

export const rowFormats = ['table', ...formatNames] as const;

export interface ManyQueries extends Pick<ExecuteOptions, 'acks' | 'key' | 'timeoutMs'> {
  readonly client: NodeClient;
  readonly databases: string;
  readonly exclude: string | undefined;
  readonly statement: Statement;
  readonly format: (typeof rowFormats)[number];
  readonly concurrency: number;
  readonly yes: boolean;
}

/** @throws QuorateError PARTIAL_FAILURE unless every database has answered */
export async function queryDatabases({ streams }: CommandContext, request: ManyQueries): Promise<void> {
  const { client, statement, acks, timeoutMs, concurrency } = request;
  const isWrite = !isReadOnly(statement.sql);
  const databases = requireSelection(await serverDatabases(client).list(), request);
  if (isWrite && !request.yes) {
    const names = databasesText(databases.map(({ name }) => name));
    await confirmByName(`This writes to ${countText(databases.length)}: ${names}.`, request.databases, 'pattern');
  }
  const runKey = request.key ?? randomUUID();
  const hint = `To repeat the write only where it has not taken effect, add within 24 hours: --key ${runKey}`;
  // The command may be killed before its end.
  streams.err(isWrite && request.format !== 'json' ? `${hint}\n` : '');
  const key = isWrite ? statementKey(runKey, statement) : undefined;
  const breaker = new NodeCircuitBreaker();
  using stop = stopSignal();
  // Each running statement listens to the signal.
  setMaxListeners(0, stop.signal);
  const output = new RowOutput(streams, request.format);
  const errors: [string, unknown][] = [];
  for (const part of partsOf(databases, concurrency)) {
    const results = new Map<string, QueryResult | undefined>();
    await forEachDatabase(part, request, async ({ name, node }) => {
      try {
        refuseIfStopped(stop.signal);
        const options = { acks, key, timeoutMs, signal: stop.signal };
        results.set(
          name,
          (await breaker.run(node, () => executeCancellably(client, name, [statement], options))).results[0],
        );
      } catch (error) {
        errors.push([name, error]);
      }
    });
    for (const { name } of part.filter((one) => results.has(one.name))) {
      const error = output.add(name, results.get(name));
      errors.push(...(error === undefined ? [] : [[name, error] as [string, unknown]]));
    }
    await streams.drained?.();
  }
  const failures = groupFailures(errors);
  output.end(failures, databases.length);
  streams.err(request.format === 'json' ? '' : failuresText(failures));
  requireNoFailures(failures, databases.length, isWrite ? hint : undefined);
}

/** A corrected statement with the same key is another write, which must not be skipped. */
function statementKey(runKey: string, { sql, parameters }: Statement): string {
  return createHash('sha256')
    .update(toJson([runKey, sql, parameters]))
    .digest('base64url');
}

/** @throws QuorateError INVALID_ARGUMENT unless it is one statement */
function isReadOnly(sql: string): boolean {
  const [statement, ...others] = readStatements(sql);
  if (statement === undefined || others.length > 0 || sql === '-') {
    throw new QuorateError('INVALID_ARGUMENT', '--databases takes one statement, as an argument', {
      hint: 'To run a script on many databases, put it into a folder for: quorate migrate',
    });
  }
  return statement.isReadOnly;
}

function refuseIfStopped(signal: AbortSignal): void {
  if (signal.aborted) {
    throw new QuorateError('CANCELLED', 'the command was interrupted before this database');
  }
}

/** The databases that are asked together. Only their results are in memory, and they are printed in the order of their names. */
function* partsOf(databases: readonly SelectedDatabase[], concurrency: number): Generator<readonly SelectedDatabase[]> {
  const size = concurrency * new Set(databases.map(({ node }) => node)).size;
  for (let start = 0; start < databases.length; start += size) {
    yield databases.slice(start, start + size);
  }
}

/** Rows of one printed table. The next one has a heading and widths of its own. */
const rowsPerTable = 1_000;

/** Prints rows as they come. Its end says whether databases are missing, because a file keeps neither the errors nor the exit status. */
class RowOutput {
  readonly #streams: Streams;
  readonly #format: ManyQueries['format'];
  /** Those of the first result. */
  #columns: readonly string[] | undefined;
  #writer: TableWriter | undefined;
  #tableRows: (readonly SqlValue[])[] = [];
  #hasPrintedTable = false;
  /** Databases in which a write had run before, with the same key. */
  #repeated = 0;

  constructor(streams: Streams, format: ManyQueries['format']) {
    this.#streams = streams;
    this.#format = format;
  }

  /** Returns an error if the result does not fit the others. @param result undefined for a write that has run before */
  add(database: string, result: QueryResult | undefined): QuorateError | undefined {
    if (result === undefined) {
      this.#repeated += 1;
      return undefined;
    }
    const hasRows = result.columns.length > 0;
    const own = hasRows ? result.columns : ['changes'];
    const columns = [own.includes('database') ? '_database' : 'database', ...own];
    this.#columns ??= this.#begin(columns);
    if (toJson(columns) !== toJson(this.#columns)) {
      return new QuorateError(
        'SQL_ERROR',
        `the statement has run, but its columns differ from those of the first database: ${own.join(', ')}`,
        {
          hint: 'Name the columns instead of *.',
        },
      );
    }
    const rows = (hasRows ? result.rows : [[result.changes]]).map((row) => [database, ...row]);
    if (this.#writer !== undefined) {
      this.#streams.out(this.#writer.rows(rows));
      return undefined;
    }
    for (const row of rows) {
      if (this.#tableRows.push(row) === rowsPerTable) {
        this.#printTable();
      }
    }
    return undefined;
  }

  #begin(columns: readonly string[]): readonly string[] {
    if (this.#format !== 'table') {
      this.#writer = new TableWriter(
        this.#format,
        columns.map((name) => ({ name })),
      );
      this.#streams.out((this.#format === 'json' ? '{"rows":' : '') + this.#writer.head());
    }
    return columns;
  }

  #printTable(): void {
    this.#streams.out((this.#hasPrintedTable ? '\n' : '') + valuesTable(this.#columns ?? [], this.#tableRows));
    this.#tableRows = [];
    this.#hasPrintedTable = true;
  }

  end(failures: readonly DatabaseFailures[], databases: number): void {
    const { out } = this.#streams;
    const complete = failures.length === 0;
    this.#columns ??= this.#begin(['database']);
    if (this.#format === 'json') {
      out(`],${toJson({ complete, databases, repeated: this.#repeated, failures }).slice(1)}\n`);
      return;
    }
    if (this.#format === 'table' && (this.#tableRows.length > 0 || !this.#hasPrintedTable)) {
      this.#printTable();
    }
    this.#streams.err(
      this.#repeated > 0 ? `skipped ${countText(this.#repeated)} in which this write had run with this key\n` : '',
    );
    out(complete ? '' : `# INCOMPLETE: ${countFailed(failures)} of ${countText(databases)} failed\n`);
  }
}
