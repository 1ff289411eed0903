import type { Command } from 'commander';
import { defineOptions, option, rolloutOptions } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import {
  IncompleteMigrationError,
  migrateDatabases,
  type RolloutOptions,
  type RolloutProgress,
  type RolloutReport,
} from '../../migrations/interface.ts';
import { type CommandContext, type Given, onServer } from '../command-context.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { dryRun } from './dry-run.ts';
import { showStatus } from './migration-status.ts';
import { rolloutText } from './report-text.ts';
import { RolloutDisplay } from './rollout-display.ts';
import { addSelectionFlags, type SelectionFlags, serverDatabases } from './server-databases.ts';

const migrateOptions = defineOptions('Migrations', {
  ...rolloutOptions,
  dryRun: option.boolean({ default: false }, 'Only test the migrations, on local copies of a sample of the databases.'),
  sample: option.integer(
    { default: 3, min: 1, max: 1_000 },
    'Number of databases that --dry-run copies, including the largest.',
  ),
});

interface MigrateFlags
  extends SelectionFlags,
    Pick<RolloutOptions, 'templates' | 'table' | 'baseline' | 'allowEdited' | 'ignoreFiles'> {
  readonly status?: true;
}

export function addMigrateCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('migrate <folder>')
    .description('Apply the migrations of Drizzle or Prisma, or numbered SQL files, to many databases.');
  addSelectionFlags(command, 'The databases to migrate; required.')
    .option(
      '--templates <patterns>',
      'Databases to migrate first (default: the selected ones with "template" in their name).',
    )
    .option('--status', 'Only show how many databases are at each migration, and which schemas differ.')
    .option('--table <name>', 'Migration history table (default: the table that the migration tool uses).')
    .option('--baseline <migration>', 'Last migration that is already applied but missing from the history, or none.')
    .option('--ignore-files <patterns>', 'Files and subdirectories to ignore, comma-separated; * matches any text.')
    .option('--allow-edited', 'Only warn about a file that was edited after it ran.');
  onServer(context, command, migrateOptions, [
    "migrate ./drizzle --databases 'tenant-*' --dry-run",
    "migrate ./drizzle --databases 'tenant-*'",
    "migrate ./prisma/migrations --databases 'tenant-*' --status",
  ]).run(async (given, folder: string, flags: MigrateFlags) => {
    const { databases, exclude, templates, table, baseline, allowEdited, ignoreFiles } = flags;
    if (databases === undefined || (flags.status && given.dryRun)) {
      const problem = databases === undefined ? '--databases is required' : '--status and --dry-run exclude each other';
      throw new QuorateError('INVALID_ARGUMENT', problem, {
        hint: "Such as: quorate migrate ./drizzle --databases 'tenant-*'",
      });
    }
    const { client, json, canaries, concurrency, sample } = given;
    const options = { databases, exclude, templates, table, baseline, allowEdited, ignoreFiles, canaries, concurrency };
    if (flags.status) {
      return await showStatus(context, { client, json, folder, concurrency }, options);
    }
    if (given.dryRun) {
      await dryRun(context, { client, json, folder, concurrency, sample }, options);
    } else {
      await rollOut(context, given, folder, options);
    }
  });
}

async function rollOut(
  context: CommandContext,
  { client, json }: Given<typeof migrateOptions>,
  folder: string,
  options: RolloutOptions,
): Promise<void> {
  const { runtime, streams } = context;
  using stop = stopSignal();
  using line = new ProgressLine(streams, runtime.clock);
  using display = json ? undefined : new RolloutDisplay(client, runtime, line);
  using handlers = new DisposableStack();
  const cancel = new AbortController();
  stop.signal.addEventListener('abort', () => {
    handlers.use(stopSignal()).signal.addEventListener('abort', () => cancel.abort());
    if (!json) {
      line.end();
      streams.err('waiting for the running migrations; press Ctrl-C again to roll them back\n');
    }
  });
  const print = (report: RolloutReport) => {
    display?.[Symbol.dispose]();
    line.end();
    context.print(json, report, () => rolloutText(report));
  };
  try {
    const running = {
      ...options,
      signal: stop.signal,
      onProgress: (progress: RolloutProgress) => display?.show(progress),
    };
    print(await migrateDatabases({ source: serverDatabases(client, cancel.signal), runtime }, folder, running));
  } catch (error) {
    if (error instanceof IncompleteMigrationError) {
      print(error.report);
    }
    throw error;
  }
}
