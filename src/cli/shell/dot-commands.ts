import { QuorateError } from '../../errors/interface.ts';
import type { StatusResponse } from '../../proto/interface.ts';
import { createScratchFolder, dumpStatements, tableInsertStatements } from '../../sqlite/interface.ts';
import { receiveFile } from '../databases/database-commands.ts';
import { detailText, statusText } from '../status/status-text.ts';
import { storageText } from '../status/storage-text.ts';
import { renderTable } from '../terminal/text-table.ts';
import { importUsage, runImport } from './import-command.ts';
import { type ResultMode, resultModes } from './result-text.ts';
import { type ShellSession, userTables } from './shell-session.ts';

/** Passed to each dot command. */
interface DotContext {
  readonly session: ShellSession;
  readonly signal: AbortSignal;
  /** Runs the lines of a file. */
  readonly readFile: (file: string) => Promise<void>;
  /** Ends the shell after this command. */
  readonly quit: () => void;
}

interface DotCommand {
  /** Its arguments. Those in brackets are optional. */
  readonly usage: string;
  readonly help: string;
  readonly run: (context: DotContext, args: readonly string[]) => Promise<void> | void;
}

const commands: Readonly<Record<string, DotCommand>> = {
  '.tables': {
    usage: '[PATTERN]',
    help: 'List tables and views. PATTERN is a LIKE pattern.',
    run: ({ session, signal }, [pattern = '%']) =>
      printNames(session, `SELECT name FROM (${userTables}) WHERE name LIKE ? ORDER BY name`, pattern, signal),
  },
  '.schema': {
    usage: '[TABLE]',
    help: 'Show the SQL of the schema, or of one table with its indexes and triggers.',
    run: ({ session, signal }, [table = '%']) =>
      printNames(
        session,
        `SELECT sql || ';' FROM sqlite_schema WHERE sql IS NOT NULL AND tbl_name IN (${userTables}) AND tbl_name LIKE ? ORDER BY rowid`,
        table,
        signal,
      ),
  },
  '.mode': {
    usage: 'MODE',
    help: `Set the output mode: ${resultModes.join(', ')}.`,
    run: ({ session }, [mode]) => {
      session.mode = requireMode(mode);
    },
  },
  '.import': {
    usage: importUsage,
    help: 'Import a CSV or JSON file into a new or existing table. --dry-run shows what would happen.',
    run: ({ session, signal }, args) => runImport(session, args, signal),
  },
  '.dump': {
    usage: '',
    help: 'Print SQL that recreates the database. Needs admin permission.',
    run: ({ session, signal }) => printDump(session, signal),
  },
  '.rows': {
    usage: 'TABLE',
    help: 'Print SQL that adds the rows of a table to another database; existing rows are kept. Needs admin permission.',
    run: ({ session, signal }, [table = '']) =>
      printDump(session, signal, (file) => tableInsertStatements(file, table)),
  },
  '.nodes': {
    usage: '',
    help: 'Show this node, its upstream and its replicas.',
    run: async ({ session }) => session.print(nodesText(await session.client.status(session.database))),
  },
  '.status': {
    usage: '',
    help: 'Show the same as "quorate status DATABASE".',
    run: async ({ session }) => {
      const status = await session.client.status(session.database);
      const details = status.databases.map((database) => `\n${detailText(database)}${storageText(database)}`);
      session.print(statusText(status) + details.join(''));
    },
  },
  '.use': {
    usage: 'DATABASE',
    help: 'Switch to another database of this node.',
    run: ({ session }, [database = '']) => session.use(database),
  },
  '.read': {
    usage: 'FILE',
    help: 'Run a file. Stops at the first error.',
    run: ({ readFile }, [file = '']) => readFile(file),
  },
  '.help': { usage: '', help: 'Show this help.', run: ({ session }) => session.print(helpText()) },
  '.quit': { usage: '', help: 'Exit, like Ctrl-D. An open transaction is rolled back.', run: ({ quit }) => quit() },
};

/** Dot commands with their possible arguments, for completion. */
export const dotCommandWords: ReadonlyMap<string, readonly string[]> = new Map(
  Object.keys(commands).map((name) => [name, name === '.mode' ? resultModes : []]),
);

/** Dot commands that take a table name. */
export const commandsOnTables: ReadonlySet<string> = new Set(['.tables', '.schema', '.rows']);

/** Runs a dot command. @throws QuorateError INVALID_ARGUMENT; what the command throws */
export async function runDotCommand(line: string, context: DotContext): Promise<void> {
  const [name = '', ...args] = words(line.trim().replace(/;$/, ''));
  const command = Object.hasOwn(commands, name) ? commands[name] : undefined;
  if (command === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `unknown command: ${name}`, {
      hint: 'List the commands with .help',
    });
  }
  const [maxCount, minCount] = [command.usage, command.usage.replaceAll(/\[.*?\]/g, '')].map(
    (usage) => usage.split(' ').filter((word) => word !== '').length,
  ) as [number, number];
  if (args.length < minCount || (args.length > maxCount && !command.usage.includes('…'))) {
    throw new QuorateError('INVALID_ARGUMENT', `wrong number of arguments for ${name}`, {
      hint: `Usage: ${name} ${command.usage}`.trimEnd(),
    });
  }
  await command.run(context, args);
}

/** Splits a line at spaces, except inside single or double quotes. */
function words(line: string): string[] {
  return [...line.matchAll(/"([^"]*)"|'([^']*)'|(\S+)/g)].map(
    ([, double, single, bare]) => double ?? single ?? bare ?? '',
  );
}

function requireMode(text = ''): ResultMode {
  const mode = resultModes.find((name) => name === text);
  if (mode === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid mode: ${text}`, {
      hint: `Use one of: ${resultModes.join(', ')}.`,
    });
  }
  return mode;
}

async function printNames(session: ShellSession, sql: string, pattern: string, signal: AbortSignal): Promise<void> {
  const { rows } = await session.query(sql, signal, [pattern]);
  session.print(rows.map(([text]) => `${String(text)}\n`).join(''));
}

function helpText(): string {
  const rows = Object.entries(commands).map(([name, { usage, help }]) => [`${name} ${usage}`.trim(), help] as const);
  const width = Math.max(...rows.map(([left]) => left.length));
  return rows.map(([left, help]) => `${left.padEnd(width)}  ${help}\n`).join('');
}

/**
 * Prints SQL made from the content of the database. It is read from an exported file, so it is consistent however long the printing
 * takes.
 */
async function printDump(
  { client, database, streams }: ShellSession,
  signal: AbortSignal,
  statementsOf: (file: string) => Iterable<string> = dumpStatements,
): Promise<void> {
  using folder = createScratchFolder();
  const file = folder.file('data.sqlite');
  try {
    await receiveFile(client.exportDatabase(database), file, { signal });
    for (const statement of statementsOf(file)) {
      if (signal.aborted) {
        break;
      }
      streams.out(`${statement}\n`);
      await streams.drained?.();
    }
  } catch (error) {
    if (!signal.aborted) {
      throw error;
    }
  }
  if (signal.aborted) {
    throw new QuorateError('CANCELLED', 'the dump was cancelled and is not complete');
  }
}

/** The upstream, this node and its replicas, for one database. */
function nodesText({ nodeName, databases: [status] }: StatusResponse): string {
  if (status === undefined) {
    return '';
  }
  const { role, state, appliedTxId, replicator, replicas } = status;
  return renderTable(
    ['node', 'role', 'state', 'tx'],
    [
      ...(replicator === undefined
        ? []
        : [[replicator.upstream, 'upstream', replicator.state, replicator.upstreamTipTxId]]),
      [nodeName, `${role}, this node`, state, appliedTxId],
      ...replicas.map((one) => [`${one.replicaName} (${one.address})`, 'replica', 'attached', one.appliedTxId]),
    ],
  );
}
