/**
 * `quorate migrate --dry-run`: exports a sample of the databases, and migrates the copies in an embedded node. That has the engine and the
 * limit of the server, and leaves nothing behind there if the command is killed.
 */
import { rmSync } from 'node:fs';
import type { SelectedDatabase } from '../../admin/interface.ts';
import { defaultDatabaseLimits, formatBytes, parseBytes } from '../../config/interface.ts';
import { type EmbeddedDatabase, Quorate } from '../../embedded/interface.ts';
import { asQuorateError, isQuorateError, QuorateError, type SerializedError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import {
  forEachDatabase,
  groupFailures,
  type MigrationFolder,
  type MigrationTarget,
  Migrator,
  type RolloutOptions,
  readMigrationFolder,
  requireMigratable,
  requireSelection,
} from '../../migrations/interface.ts';
import { bytesText, checkStatementCount } from '../../node/interface.ts';
import { createScratchFolder } from '../../sqlite/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { receiveFile } from '../databases/database-commands.ts';
import { writeProblems } from '../terminal/output.ts';
import { printable } from '../terminal/sql-values.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { countContent, type Loss, lossesOf } from './lost-data.ts';
import type { FolderRequest } from './migration-status.ts';
import { countText, failuresText, requireNoFailures } from './report-text.ts';
import { serverDatabases } from './server-databases.ts';

interface TriedMigration {
  readonly name: string;
  readonly durationMs: number;
  readonly losses: readonly Loss[];
}

interface Trial {
  readonly database: string;
  readonly sizeBytes: number;
  readonly migrations: TriedMigration[];
  warnings?: readonly string[];
  error?: SerializedError;
}

/** @throws QuorateError PARTIAL_FAILURE if a migration fails on a copy */
export async function dryRun(
  context: CommandContext,
  request: FolderRequest & { readonly sample: number },
  options: RolloutOptions,
): Promise<void> {
  const { runtime, streams } = context;
  const { client, json } = request;
  using stop = stopSignal();
  const migrator = new Migrator(runtime, readMigrationFolder(runtime.files, request.folder, options), options);
  const databases = requireMigratable(requireSelection(await serverDatabases(client).list(), options));
  const sample = await chooseSample(request, await withSizes(request, databases), migrator);
  const maxTransactionBytes = await transactionLimit(context, client);
  const trials: Trial[] = [];
  const errors: [string, unknown][] = [];
  for (const { name, sizeBytes = 0 } of sample) {
    const trial: Trial = { database: name, sizeBytes, migrations: [] };
    const copy = { client, name, maxTransactionBytes, signal: stop.signal };
    await withCopy(copy, (database) => tryMigrations(context, migrator, database, trial)).catch((error: unknown) => {
      trial.error = asQuorateError(error).serialize();
      errors.push([name, error]);
    });
    trials.push(trial);
    streams.out(json ? '' : trialText(trial, maxTransactionBytes));
    if (stop.signal.aborted) {
      throw new QuorateError('CANCELLED', 'the dry run was interrupted');
    }
  }
  const failures = groupFailures(errors);
  const tried = `tried on copies of ${trials.length} of ${countText(databases.length)}; nothing was changed\n`;
  const summary = trials.length === 0 ? 'all databases are up to date\n' : tried;
  const report = {
    complete: failures.length === 0,
    databases: databases.length,
    layout: migrator.folder.layout,
    files: [...migrator.folder.roles].map(([path, role]) => ({ path, role })),
    maxTransactionBytes,
    trials,
    failures,
  };
  context.print(json, report, () => folderText(migrator.folder) + failuresText(failures) + summary);
  requireNoFailures(failures, trials.length);
}

/** Asks for the sizes of the databases that only other nodes have. */
async function withSizes(request: FolderRequest, databases: readonly SelectedDatabase[]): Promise<SelectedDatabase[]> {
  const sizes = new Map<string, number | undefined>();
  const unknown = databases.filter(({ sizeBytes }) => sizeBytes === undefined);
  await forEachDatabase(unknown, request, async ({ name }) => {
    // A database that does not answer could be the largest, so it is tried, and its failure is reported.
    const status = await request.client.status(name).catch(() => undefined);
    sizes.set(name, status?.databases[0]?.storage?.databaseSizeBytes);
  });
  return databases.map((one) => ({ ...one, sizeBytes: one.sizeBytes ?? sizes.get(one.name) }));
}

/** Of the databases that need a migration: the largest, and others of evenly spread ranks in size. */
async function chooseSample(
  { client, sample }: FolderRequest & { readonly sample: number },
  databases: readonly SelectedDatabase[],
  migrator: Migrator,
): Promise<SelectedDatabase[]> {
  const sizeOf = ({ sizeBytes = Number.MAX_SAFE_INTEGER }: SelectedDatabase) => sizeBytes;
  const bySize = databases.toSorted((a, b) => sizeOf(b) - sizeOf(a));
  const needsMigration = ({ name }: SelectedDatabase) =>
    serverDatabases(client)
      .use(name, async (one) => {
        const { pending, unrecorded } = migrator.plan(await migrator.readState(one));
        return pending.length + unrecorded.length > 0;
      })
      .catch(() => true);
  const chosen: SelectedDatabase[] = [];
  for (let rank = 0; rank < bySize.length && chosen.length < sample;) {
    const database = bySize[rank] as SelectedDatabase;
    const isChosen = await needsMigration(database);
    rank += isChosen ? Math.max(1, Math.floor((bySize.length - rank) / (sample - chosen.length))) : 1;
    chosen.push(...(isChosen ? [database] : []));
  }
  return chosen;
}

async function transactionLimit({ streams }: CommandContext, client: NodeClient): Promise<number> {
  const { maxTransactionBytes } = defaultDatabaseLimits;
  try {
    const { value = '' } = (await client.settings()).find(({ name }) => name === 'max-transaction-bytes') ?? {};
    return parseBytes(value) ?? maxTransactionBytes;
  } catch (error) {
    if (!isQuorateError(error) || error.code !== 'PERMISSION_DENIED') {
      throw error;
    }
    writeProblems(streams, [
      `only a super-admin can read max-transaction-bytes; assuming ${formatBytes(maxTransactionBytes)}`,
    ]);
    return maxTransactionBytes;
  }
}

interface CopyRequest {
  readonly client: NodeClient;
  readonly name: string;
  readonly maxTransactionBytes: number;
  readonly signal: AbortSignal;
}

async function withCopy(request: CopyRequest, action: (copy: EmbeddedDatabase) => Promise<void>): Promise<void> {
  const { client, name, maxTransactionBytes, signal } = request;
  using scratch = createScratchFolder();
  const file = scratch.file('export.sqlite');
  await receiveFile(client.exportDatabase(name), file, { signal });
  await using node = await Quorate.open({ directory: scratch.file('node'), limits: { maxTransactionBytes } });
  const copy = await node.importDatabase('copy', file);
  rmSync(file);
  await action(copy);
}

async function tryMigrations(
  { runtime: { clock } }: CommandContext,
  migrator: Migrator,
  copy: EmbeddedDatabase,
  trial: Trial,
): Promise<void> {
  let before = countContent(copy);
  const likeServer: MigrationTarget = {
    all: (sql) => copy.all(sql),
    async batch(statements) {
      checkStatementCount(statements.length);
      await copy.batch(statements);
    },
  };
  const { warnings } = await migrator.run(likeServer, async ({ name, statements }, apply) => {
    const startMs = clock.monotonicMs();
    await apply();
    const durationMs = Math.round(clock.monotonicMs() - startMs);
    const after = countContent(copy);
    trial.migrations.push({ name, durationMs, losses: lossesOf(before, after, statements) });
    before = after;
  });
  trial.warnings = warnings;
}

function folderText({ layout, table, roles }: MigrationFolder): string {
  const lines = [...roles].map(([path, role]) => `  ${role.padEnd('migration'.length)}  ${path}`);
  return [`layout: ${layout}, with the history in ${table}`, ...lines].map((line) => `${printable(line)}\n`).join('');
}

function lossText({ table, column, count, isEmptied }: Loss): string {
  if (column === undefined) {
    return `${countText(count, 'row')} of ${table}`;
  }
  const values = countText(count, 'value');
  return isEmptied ? `${values} of ${table}.${column}` : `the column ${table}.${column} with ${values}`;
}

function trialText(
  { database, sizeBytes, migrations, warnings = [], error }: Trial,
  maxTransactionBytes: number,
): string {
  const lines = migrations.flatMap(({ name, durationMs, losses }) => [
    `  ${name}: ${durationMs} ms`,
    ...losses.map((loss) => `    loses ${lossText(loss)}`),
  ]);
  lines.push(...warnings.map((warning) => `  warning: ${warning}`));
  if (error?.code === 'TRANSACTION_TOO_LARGE') {
    const limit = formatBytes(maxTransactionBytes);
    lines.push(
      `  ${error.details?.['migration']}: FAILS, because it exceeds the size limit of a transaction, ${limit}`,
    );
  } else if (error !== undefined) {
    lines.push(`  FAILS: ${error.message}`);
  }
  return [`${database} (${bytesText(sizeBytes)})`, ...lines].map((line) => `${printable(line)}\n`).join('');
}
