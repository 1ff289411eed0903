import process from 'node:process';
import { type Command, Option } from 'commander';
import { defineOptions, manyDatabasesOptions, option } from '../config/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { NodeClient, QueryResult } from '../grpc-client/interface.ts';
import { decodePosition, encodePosition, type Position } from '../position/interface.ts';
import type { AckLevel } from '../proto/interface.ts';
import { controlsTransaction, ScriptRunner } from '../sql-script/interface.ts';
import { DumpDetector, splitStatements } from '../sqlite/interface.ts';
import { type CommandContext, collect, type Given, onServer } from './command-context.ts';
import { type ManyQueries, queryDatabases, rowFormats } from './migrations/query-databases.ts';
import { addSelectionFlags, type SelectionFlags } from './migrations/server-databases.ts';
import { executeCancellably, tooLateWarning } from './shell/cancellable-sql.ts';
import { LoadProgress } from './shell/load-progress.ts';
import { linesOf } from './shell/script-lines.ts';
import { runWithDumpHint } from './shell/shell-scripts.ts';
import { type Rows, ShellSession } from './shell/shell-session.ts';
import { confirmationOptions } from './terminal/prompts.ts';
import { parseParameters, sqlJson, valuesTable } from './terminal/sql-values.ts';
import { stopSignal } from './terminal/stop-signal.ts';

const queryOptions = defineOptions('Query', {
  waitFor: option.string(
    { placeholder: 'TX' },
    'Wait until the node has applied this transaction, such as to read on a replica what was just written on the primary. A transaction number or a position token.',
  ),
  acks: option.string(
    { placeholder: 'LEVEL' },
    'Acknowledgements that this write waits for: async, quorum, sync:N or applied:N (default: the setting of the database).',
  ),
  key: option.string(
    'Idempotency key: a write that is repeated with the same key within 24 hours takes effect only once.',
  ),
  timeoutMs: option.duration("How long the query may run, up to the server's own limit."),
});

const manyQueriesOptions = { ...manyDatabasesOptions, ...confirmationOptions };

interface QueryFlags extends SelectionFlags {
  readonly param: string[];
  readonly format?: ManyQueries['format'];
}

export function addQueryCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('query <database> [sql]')
    .usage('[options] <database> <sql>\n       quorate query [options] --databases <patterns> <sql>')
    .description(
      'Run SQL as one transaction. Reads work on every node, writes on the primary. "-" reads SQL from stdin.',
    )
    .option('--param <value>', 'Value of the next ?, or :name=value; repeatable.', collect, []);
  addSelectionFlags(command, 'Run one statement on each of these databases, instead of one.').addOption(
    new Option('--format <format>', 'With --databases: the format of the rows (default: table).').choices(rowFormats),
  );
  acceptLeadingComment(command);
  onServer(context, command, { ...queryOptions, ...manyQueriesOptions }, [
    'query defaultdb "SELECT name, total FROM orders LIMIT 5"',
    'query defaultdb "INSERT INTO orders (name, total) VALUES (?, ?)" --param Ada --param 9.5',
    'query defaultdb "SELECT * FROM orders WHERE id = :id" --param :id=7 --json',
    'query defaultdb - < schema.sql',
    `query --databases 'tenant-*' "SELECT count(*) FROM orders" --format csv`,
  ]).run(async (given, first: string, second: string | undefined, flags: QueryFlags) => {
    const { databases, exclude, param, format } = flags;
    if (databases !== undefined && second === undefined) {
      return await queryMany(context, given, { databases, exclude, format: format ?? 'table', sql: first, param });
    }
    if (second === undefined) {
      throw usageError("missing required argument 'sql'");
    }
    if ([databases, exclude, format].some((flag) => flag !== undefined)) {
      throw usageError('--databases, --exclude and --format cannot be used with a database as an argument');
    }
    await queryOne(context, given, { database: first, sql: second, param });
  });
}

/** SQL that begins with a comment looks like an option, but no option has a line break before its value. */
function acceptLeadingComment(command: Command): void {
  const parse = command.parseOptions.bind(command);
  const isOperand = (argument: string) => !argument.startsWith('-') || /^--(?![a-z-]+=).*[\r\n]/.test(argument);
  command.parseOptions = (args) => {
    const { operands, unknown } = parse(args);
    return unknown.every(isOperand) ? { operands: [...operands, ...unknown], unknown: [] } : { operands, unknown };
  };
}

interface GivenSql {
  readonly sql: string;
  readonly param: readonly string[];
}

async function queryMany(
  context: CommandContext,
  given: Given<typeof queryOptions & typeof manyQueriesOptions>,
  { sql, param, ...selection }: GivenSql & Pick<ManyQueries, 'databases' | 'exclude' | 'format'>,
): Promise<void> {
  if (given.waitFor !== undefined) {
    throw usageError('--databases cannot be used with --wait-for');
  }
  await queryDatabases(context, {
    ...given,
    ...selection,
    statement: { sql, parameters: parseParameters(param), exactNumbers: true },
    format: given.json ? 'json' : selection.format,
    acks: given.acks === undefined ? undefined : parseAckLevel(given.acks),
  });
}

function usageError(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { hint: 'For usage, run: quorate query --help' });
}

async function queryOne(
  context: CommandContext,
  { client, waitFor, timeoutMs, acks, key, json }: Given<typeof queryOptions>,
  { database, sql, param }: GivenSql & { readonly database: string },
): Promise<void> {
  const input = sql === '-' ? await readSqlInput() : sqlInputOf(sql);
  const requestOptions = { '--param': param[0], '--wait-for': waitFor, '--acks': acks, '--key': key };
  if ('lines' in input) {
    requireNoOptions(requestOptions);
    return await load(context, client, { database, lines: input.lines, json });
  }
  const statements = [{ sql: input.text, parameters: parseParameters(param), exactNumbers: true }];
  using stop = stopSignal();
  const request = executeCancellably(client, database, statements, {
    signal: stop.signal,
    waitFor: waitFor === undefined ? undefined : parsePosition(waitFor),
    timeoutMs,
    key,
    acks: acks === undefined ? undefined : parseAckLevel(acks),
  });
  const mayLoad = sql === '-' && Object.values(requestOptions).every((value) => value === undefined);
  const answer = await (mayLoad ? unlessDump(input.text, request) : request);
  if (answer === undefined) {
    return await load(context, client, { database, lines: input.text.split('\n'), json });
  }
  if (stop.signal.aborted) {
    context.streams.err(tooLateWarning);
  }
  const { results, txId, term, acks: held } = answer;
  const position = encodePosition({ txId, term });
  context.print(json, { results: results.map(resultJson), txId, term, position, acks: held }, () =>
    results.map(resultText).join('\n'),
  );
}

/** The answer to a script; undefined if the server has refused it without any effect, and it is a dump without BEGIN that `load` may accept. */
async function unlessDump<Answer>(script: string, request: Promise<Answer>): Promise<Answer | undefined> {
  try {
    return await request;
  } catch (thrown) {
    const error = asQuorateError(thrown);
    const dump = new DumpDetector();
    const statements = splitStatements(script);
    if (
      statements.every((sql) => dump.observeStatement(sql)) &&
      statements.some((sql) => dump.needsTemporaryFile(sql, error))
    ) {
      return undefined;
    }
    throw dump.withDumpHint(error);
  }
}

interface Load {
  readonly database: string;
  readonly lines: AsyncIterable<string> | Iterable<string>;
  readonly json: boolean;
}

/** Runs as one transaction what one request cannot hold: a dump, a script with BEGIN, or a long one. */
async function load(context: CommandContext, client: NodeClient, { database, lines, json }: Load): Promise<void> {
  using stop = stopSignal();
  const { streams, runtime } = context;
  using progress = new LoadProgress(streams, runtime.clock);
  using session = new ShellSession({ client, streams, database, mode: 'table', isInteractive: false });
  const loaded = { statements: 0, changes: 0 };
  const runner = new ScriptRunner<Rows>(session, {
    onResult: (_, result) => {
      loaded.statements += 1;
      loaded.changes += Number(result?.changes ?? 0);
    },
  });
  await runWithDumpHint(runner, progress.count(lines), { signal: stop.signal, isAtomicFrom: () => true });
  progress.end();
  const { statements, changes } = loaded;
  context.print(json, loaded, () => `${statements} statements, ${changes} ${changes === 1 ? 'row' : 'rows'} changed\n`);
}

function requireNoOptions(given: Readonly<Record<string, unknown>>): void {
  const name = Object.keys(given).find((option) => given[option] !== undefined);
  if (name !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${name} cannot be used with a dump, a script with BEGIN, or a script of this length`,
      {
        hint: 'Remove the option, or split the script.',
      },
    );
  }
}

/** Parses a transaction number, which matches any term, or a position token. @throws QuorateError INVALID_ARGUMENT */
function parsePosition(position: string): Position {
  return /^\d{1,15}$/.test(position) ? { txId: Number(position), term: 0 } : decodePosition(position);
}

/** Parses `sync:2`. The server validates the level. */
function parseAckLevel(text: string): AckLevel {
  const [level = '', acks = '0'] = text.split(':');
  return { level, acks: /^\d{1,3}$/.test(acks) ? Number(acks) : 0 };
}

function resultJson(result: QueryResult) {
  return { ...result, rows: result.rows.map((row) => row.map(sqlJson)) };
}

function resultText({ columns, rows, changes }: QueryResult): string {
  if (columns.length === 0) {
    return changes === 0n ? 'ok\n' : `${changes} ${changes === 1n ? 'row' : 'rows'} changed\n`;
  }
  return valuesTable(columns, rows);
}

/** Limits of a script that is sent in one request, in characters and statements. */
const maxLength = 16 * 1024 * 1024;
const maxStatements = 10_000;

/** A script: all of it if it fits in one request, otherwise its lines. */
type SqlInput = { readonly text: string } | Pick<Load, 'lines'>;

/** @throws QuorateError INVALID_ARGUMENT if it is not UTF-8 */
async function readSqlInput(): Promise<SqlInput> {
  const lines = linesOf(process.stdin);
  const begun: string[] = [];
  for (let length = 0; length <= maxLength;) {
    const next = await lines.next();
    if (next.done === true) {
      return sqlInputOf(begun.join('\n'));
    }
    begun.push(next.value);
    length += next.value.length + 1;
  }
  return { lines: chained(begun, lines) };
}

function sqlInputOf(text: string): SqlInput {
  const statements = splitStatements(text);
  const isOneRequest = statements.length <= maxStatements && !statements.some(controlsTransaction);
  return isOneRequest ? { text } : { lines: text.split('\n') };
}

async function* chained(begun: readonly string[], lines: AsyncIterable<string>): AsyncGenerator<string> {
  yield* begun;
  yield* lines;
}
