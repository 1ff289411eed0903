/** `quorate migrate --status`: reads the history and the schema of each database. */
import { SchemaSurvey, type SurveyResult } from '../../admin/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import {
  forEachDatabase,
  groupFailures,
  groupNotes,
  lastMigrationOf,
  type MigrationFolder,
  Migrator,
  NodeCircuitBreaker,
  type RolloutOptions,
  readMigrationFolder,
  requireSelection,
} from '../../migrations/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { printable } from '../terminal/sql-values.ts';
import { renderTable } from '../terminal/text-table.ts';
import { countText, databasesText, failuresText, notesText, requireNoFailures } from './report-text.ts';
import { serverDatabases } from './server-databases.ts';

export interface FolderRequest {
  readonly client: NodeClient;
  readonly json: boolean;
  readonly folder: string;
  readonly concurrency: number;
}

/** @throws QuorateError PARTIAL_FAILURE if a database cannot be read, or disagrees with the folder */
export async function showStatus(
  context: CommandContext,
  request: FolderRequest,
  options: RolloutOptions,
): Promise<void> {
  const folder = readMigrationFolder(context.runtime.files, request.folder, options);
  const migrator = new Migrator(context.runtime, folder, options);
  const source = serverDatabases(request.client);
  const databases = requireSelection(await source.list(), options).filter(({ isPartial }) => !isPartial);
  const survey = new SchemaSurvey();
  const current: string[] = [];
  const outdated: string[] = [];
  const notes: [string, string][] = [];
  const errors: [string, unknown][] = [];
  const breaker = new NodeCircuitBreaker();
  await forEachDatabase(databases, request, async ({ name, node }) => {
    try {
      const state = await breaker.run(node, () => source.use(name, (database) => migrator.readState(database)));
      const rows = state.history?.rows ?? [];
      survey.add(name, lastMigrationOf(folder, rows), state);
      const { pending, unrecorded, warnings } = migrator.plan(state);
      (pending.length + unrecorded.length === 0 ? current : outdated).push(name);
      // With a baseline, the first warning says that it was recorded, which this command does not do.
      notes.push(...warnings.slice(unrecorded.length > 0 ? 1 : 0).map((warning): [string, string] => [name, warning]));
    } catch (error) {
      errors.push([name, error]);
    }
  });
  const failures = groupFailures(errors);
  const warnings = groupNotes(notes);
  const result = survey.result();
  const counts = { current: current.length, outdated: outdated.sort() };
  context.print(request.json, { complete: failures.length === 0, ...counts, ...result, warnings, failures }, () =>
    [
      migrationsTable(folder, result),
      driftText(result),
      notesText('warning for', warnings),
      failuresText(failures),
      `${current.length} of ${countText(databases.length)} up to date\n`,
    ].join(''),
  );
  requireNoFailures(failures, databases.length);
}

/** Also lists the newest migration if no database has it yet. */
function migrationsTable(folder: MigrationFolder, { migrations }: SurveyResult): string {
  const newest = folder.migrations.at(-1)?.name ?? '';
  const isReached = migrations.some(({ migration }) => migration === newest);
  const rows = [...(isReached ? [] : [{ migration: newest, databases: [] }]), ...migrations];
  return renderTable(
    ['last migration', 'databases', 'names'],
    rows.map(({ migration, databases }) => [
      printable(migration ?? '(none)'),
      databases.length,
      databasesText(databases),
    ]),
  );
}

function driftText({ drift }: SurveyResult): string {
  const notes = drift.map(({ migration, databases, differences }) => ({
    message: `compared with the others at ${migration ?? 'no migration'}, it ${differences.join(', ')}`,
    databases,
  }));
  return notesText('different schema in', notes);
}
