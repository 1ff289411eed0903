/** The command `.import`: its options, and what it says. */
import { createReadStream, statSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { parseArgs } from 'node:util';
import { QuorateError } from '../../errors/interface.ts';
import {
  conflictRules,
  describeTarget,
  type FirstLine,
  type ImportJob,
  type ImportOptions,
  type ImportReport,
  previewImport,
  type Remedies,
  type RowCounts,
  type RunStatements,
  valueModes,
} from '../../formats/interface.ts';
import { createScratchFolder } from '../../sqlite/interface.ts';
import { valuesTable } from '../terminal/sql-values.ts';
import { fileError } from './file-error.ts';
import { atomically, importFile, runnerOf, type ShellImport, surveyFile } from './import-transactions.ts';
import type { ShellSession } from './shell-session.ts';

/** The arguments of `.import`, for its help. */
export const importUsage = '[--csv] [--skip N] FILE TABLE [OPTION…]';

const furtherOptions = `--dry-run, --on-conflict ${conflictRules.join('|')}, --encoding NAME, --separator CHARACTER, --decimal-comma, --lenient, --values ${valueModes.join('|')}, --ignore-extra`;

/** Rows that `--dry-run` tries against the constraints. It keeps them in memory, and other writes wait meanwhile. */
const maxTrialRows = 100_000;

const remedies: Remedies = {
  skip: (lines) => `.import --skip ${lines}`,
  encoding: '.import --encoding NAME',
  separator: '.import --separator',
  decimalComma: '.import --decimal-comma',
  lenient: '.import --lenient',
  extraColumns: '.import --ignore-extra',
};

interface ImportArguments {
  readonly file: string;
  readonly table: string;
  readonly options: ImportOptions;
  readonly isDryRun: boolean;
}

/** Imports a CSV or JSON file into a table, or into a new one. @throws QuorateError INVALID_ARGUMENT; what `importFile` throws */
export async function runImport(session: ShellSession, args: readonly string[], signal: AbortSignal): Promise<void> {
  const { file, table: name, options, isDryRun } = parseImport(args);
  using scratch = isRegularFile(file) ? undefined : createScratchFolder();
  const source = scratch === undefined ? file : await copyPipe(file, scratch.file('rows'), signal);
  const table = await describeTarget(name, runnerOf({ session, signal }));
  const open = () => bytesOf(source, signal);
  const job = await surveyFile({ session, job: { fileName: file, open, table, options, remedies }, signal });
  const task = { session, job, signal };
  if (isDryRun) {
    return await showPreview(task);
  }
  const { report, counts } = await importFile(task);
  session.notify(`${importText(job, report, counts)}\n`);
  warn(task, report);
}

function isRegularFile(file: string): boolean {
  try {
    return statSync(file).isFile();
  } catch (cause) {
    throw fileError(cause);
  }
}

/** A file is read more than once, and a transaction must not wait for the program that writes into a pipe. Returns the path of the copy. */
async function copyPipe(pipe: string, copy: string, signal: AbortSignal): Promise<string> {
  await writeFile(copy, bytesOf(pipe, signal));
  return copy;
}

async function* bytesOf(file: string, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(file, { signal });
  } catch (cause) {
    throw signal.aborted ? new QuorateError('CANCELLED', 'the import was cancelled', { cause }) : fileError(cause);
  }
}

const optionTypes = {
  csv: { type: 'boolean' },
  skip: { type: 'string' },
  encoding: { type: 'string' },
  separator: { type: 'string' },
  values: { type: 'string' },
  'decimal-comma': { type: 'boolean' },
  lenient: { type: 'boolean' },
  'ignore-extra': { type: 'boolean' },
  'on-conflict': { type: 'string' },
  'dry-run': { type: 'boolean' },
} as const;

function parseImport(args: readonly string[]): ImportArguments {
  const { values: flags, positionals } = parseFlags(args);
  const [file, table, ...others] = positionals;
  if (file === undefined || table === undefined || others.length > 0 || !/^\d{1,9}$/.test(flags.skip ?? '0')) {
    throw invalidArguments();
  }
  const options = {
    isCsv: flags.csv,
    skip: flags.skip === undefined ? undefined : Number(flags.skip),
    encoding: flags.encoding,
    separator: flags.separator,
    values: choiceOf(flags.values, valueModes),
    hasDecimalComma: flags['decimal-comma'],
    isLenient: flags.lenient,
    ignoresExtraColumns: flags['ignore-extra'],
    onConflict: choiceOf(flags['on-conflict'], conflictRules),
  };
  return { file, table, options, isDryRun: flags['dry-run'] === true };
}

function parseFlags(args: readonly string[]) {
  try {
    return parseArgs({ args: [...args], options: optionTypes, allowPositionals: true });
  } catch (cause) {
    throw invalidArguments(cause);
  }
}

function choiceOf<Choice extends string>(text: string | undefined, choices: readonly Choice[]): Choice | undefined {
  const choice = choices.find((one) => one === text);
  if (text !== undefined && choice === undefined) {
    throw invalidArguments();
  }
  return choice;
}

function invalidArguments(cause?: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', 'invalid arguments for .import', {
    cause,
    hint: `Usage: .import ${importUsage}. Options: ${furtherOptions}`,
  });
}

function importText({ table, options }: ImportJob, { firstLine, layout }: ImportReport, counts: RowCounts): string {
  const { inserted, updated, unchanged } = counts;
  const target = `${table.columns.length === 0 ? 'the new table ' : ''}${table.name}`;
  const parts = [
    `${inserted} ${inserted === 1 ? 'row' : 'rows'} imported into ${target}`,
    updated > 0 && `${updated} updated`,
    unchanged > 0 && `${unchanged} left as before`,
    firstLine?.content === 'names' && `line ${firstLine.line} names the columns`,
    firstLine?.content === 'row' && (options.skip ?? 0) > 0 && `line ${firstLine.line} is the first`,
    layout?.wrapperKey !== undefined && `the rows are those of ${JSON.stringify(layout.wrapperKey)}`,
  ];
  return parts.filter(Boolean).join('; ');
}

/** Tells where the table has something else than the user may expect. */
function warn({ session, job: { options } }: ShellImport, report: ImportReport): void {
  const { firstLine } = report;
  const doubts = options.skip === undefined && firstLine?.isUnclear === true ? [doubtText(firstLine)] : [];
  for (const text of [...doubts, ...report.alterationTexts()]) {
    session.streams.err(`warning: ${text}\n`);
  }
}

function doubtText({ line, content }: FirstLine): string {
  return content === 'row'
    ? `line ${line} was imported as a row, because it names no column; if it is a header, delete that row and use --skip 1 next time, else --skip 0`
    : `line ${line} has a number, but was taken for the names of the columns; if it is a row, drop the table, add a line with names before it, and import it again`;
}

/** @throws QuorateError the first reason why a row is refused, after the preview is printed */
async function showPreview(task: ShellImport): Promise<void> {
  const withRollback = (work: (run: RunStatements) => Promise<void>) => atomically(task, 'rollback', work);
  const trial = { maxRows: maxTrialRows, withRollback };
  const { report, counts, invalidRows, violations, reasons, isComplete } = await previewImport(task.job, trial);
  const { used, leftOut } = report.columnTexts();
  const { names, rows } = report.firstRowsTable();
  const lines = [
    report.layoutText(),
    `columns: ${used.join(', ')}${leftOut.length === 0 ? '' : `; left out: ${leftOut.join(', ')}`}`,
    valuesTable(
      names,
      rows.map((row) => row.map((value) => (value === undefined ? '(not set)' : value))),
    ).trimEnd(),
    `${counts.inserted} new, ${counts.updated} changed, ${counts.unchanged} as before, ${invalidRows + violations} refused`,
    ...(isComplete
      ? []
      : [`only ${counts.total + violations} of ${report.rows} rows were tried against the constraints`]),
    ...reasons.map(({ message }) => `refused: ${message}`),
    ...(report.firstLine?.content === 'row' ? [`line ${report.firstLine.line} names no column, so it is a row`] : []),
    ...report.alterationTexts().map((text) => `warning: ${text}`),
  ];
  task.session.print(`${lines.join('\n')}\n`);
  if (reasons[0] !== undefined) {
    throw reasons[0];
  }
}
