import type { Command } from 'commander';
import { backupOptions, defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { BackupArchive } from '../../grpc-client/interface.ts';
import { bytesText, databaseStatusJson, LocalArchive, NodeBackups } from '../../node/interface.ts';
import type { BackupReport, TestBackupResponse, VerifyBackupRequest } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { parseMoment } from '../terminal/moment.ts';
import { writeError, writeProblems } from '../terminal/output.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { confirmationOptions, confirmByName } from '../terminal/prompts.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { backupListText, backupStatusText, logHeading, logLine } from './backup-text.ts';
import { statusOptions, untilBackedUp } from './backup-wait.ts';

const { backupKeyFile } = backupOptions;

/** Chooses one of several databases that had the same name. */
export const databaseIdOption = defineOptions('Backups', {
  databaseId: option.string(
    { placeholder: 'ID', default: '' },
    'Database ID from "quorate backup list", if the name was reused (default: the newest).',
  ),
});

/** How a command reads a backup. */
const archiveOptions = {
  ...defineOptions('Backups', {
    target: option.string(
      { placeholder: 'URL' },
      'Read backups directly from this URL, without a server (default: the server reads its own backups).',
    ),
  }),
  backupKeyFile,
  ...clientOptions,
} as const;

const logOptions = {
  ...defineOptions('Time', {
    from: option.string(
      { placeholder: 'TIME' },
      'Only transactions since this time, such as 2026-01-31T14:05Z or 10m ago.',
    ),
    to: option.string({ placeholder: 'TIME' }, 'Only transactions up to this time.'),
  }),
  ...databaseIdOption,
  ...archiveOptions,
} as const;

const verifyOptions = { ...databaseIdOption, ...archiveOptions } as const;

const deleteOptions = {
  ...defineOptions('Backups', {
    databaseId: option.string({ placeholder: 'ID', default: '' }, 'Database ID from "quorate backup list". Required.'),
  }),
  ...confirmationOptions,
  ...archiveOptions,
} as const;

type ArchiveValues = OptionValues<typeof archiveOptions>;

export function addBackupCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('backup')
    .description('Show and check continuous backups; "quorate restore" restores them.');
  addStatus(group, context);
  addList(group, context);
  addLog(group, context);
  addVerify(group, context);
  addTest(group, context);
  addSnapshot(group, context);
  addDelete(group, context);
}

function addStatus(group: Command, context: CommandContext): void {
  const command = group
    .command('status [database]')
    .description('Show the backup lag and the time range that can be restored.');
  onServer(context, command, statusOptions, ['backup status', 'backup status shop --wait']).run(
    async (values, database: string = '') => {
      const { client, wait, json } = values;
      using stop = stopSignal();
      const { databases } = await (wait
        ? untilBackedUp(context, values, database, stop.signal)
        : client.status(database));
      const value = databases
        .map(databaseStatusJson)
        .map(({ database: name, backups }) => ({ database: name, backups }));
      context.print(json, value, () => backupStatusText(databases));
    },
  );
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list').description('List the databases that can be restored.');
  const examples = ['backup list', 'backup list --target s3://backups/production'];
  describe(command, archiveOptions, examples).action(async () => {
    const { values } = context.parse(command, archiveOptions);
    const request = { target: values.target ?? '' };
    const { backups, problems } = await withArchive(context, values, (archive) => archive.list(request));
    writeProblems(context.streams, problems);
    context.print(values.json, backups, () => backupListText(backups));
  });
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group
    .command('delete <database>')
    .description('Delete the backup of a deleted or replaced database. Asks for confirmation.');
  const examples = ['backup delete shop --database-id 5f0c1e7a9b3d4c28a6e1f0b7d2c94a13'];
  describe(command, deleteOptions, examples).action(async (database: string) => {
    const { values } = context.parse(command, deleteOptions);
    const { target = '', databaseId, yes, json } = values;
    if (databaseId === '') {
      throw new QuorateError('INVALID_ARGUMENT', '--database-id is required, because a name can have several backups', {
        hint: 'Find it with: quorate backup list',
      });
    }
    if (!yes) {
      await confirmByName(
        `This deletes the backup ${databaseId} of ${database}, which may be its only copy.`,
        database,
      );
    }
    const request = { target, database, databaseId };
    const { sizeBytes } = await withArchive(context, values, (archive) => archive.delete(request));
    const text = `deleted the backup ${databaseId} of ${database} (${bytesText(sizeBytes)})\n`;
    context.print(json, { database, databaseId, sizeBytes }, () => text);
  });
}

function addLog(group: Command, context: CommandContext): void {
  const command = group
    .command('log <database>')
    .description('List the transactions in a backup, to find the moment before an accident.');
  const examples = ['backup log shop --from 30m', 'backup log shop --from "2026-01-31 14:00" --to "2026-01-31 14:10"'];
  describe(command, logOptions, examples).action(async (database: string) => {
    const { values } = context.parse(command, logOptions);
    const { target = '', databaseId, from, to, json } = values;
    const nowMs = context.runtime.clock.nowMs();
    const fromMs = from === undefined ? 0 : parseMoment('from', from, nowMs);
    const toMs = to === undefined ? 0 : parseMoment('to', to, nowMs);
    if (to !== undefined && toMs < fromMs) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `--to is before --from: ${isoTime(toMs)} is before ${isoTime(fromMs)}`,
      );
    }
    let needsHeading = !json;
    await withArchive(context, values, (archive) =>
      archive.log({ target, database, databaseId, fromMs, toMs }, async ({ transactions }) => {
        if (needsHeading) {
          context.streams.out(`${logHeading}\n`);
          needsHeading = false;
        }
        for (const transaction of transactions) {
          context.print(json, transaction, () => `${logLine(transaction)}\n`);
        }
        await context.streams.drained?.();
      }),
    );
  });
}

function addVerify(group: Command, context: CommandContext): void {
  const command = group
    .command('verify [database]')
    .description('Read the whole backup of a database, or of all databases, and check every part of it.');
  const examples = ['backup verify', 'backup verify shop --target s3://backups/production'];
  describe(command, verifyOptions, examples).action(async (database = '') => {
    const { values } = context.parse(command, verifyOptions);
    if (database === '' && values.databaseId !== '') {
      throw new QuorateError('INVALID_ARGUMENT', '--database-id needs the name of the database');
    }
    const failures: QuorateError[] = [];
    for (const name of database === '' ? await databasesWithBackup(context, values) : [database]) {
      await verify(context, values, name).catch((error: unknown) => failures.push(asQuorateError(error)));
    }
    const last = failures.pop();
    for (const failure of failures) {
      writeError(context.streams, failure, values.json);
    }
    if (last !== undefined) {
      throw last;
    }
  });
}

/** Those of the server, or all at `--target`. @throws QuorateError BACKUP_NOT_FOUND if there are none */
async function databasesWithBackup(context: CommandContext, values: ArchiveValues): Promise<Iterable<string>> {
  const { target } = values;
  if (target !== undefined) {
    const { backups } = await withArchive(context, values, (archive) => archive.list({ target }));
    return new Set(backups.map(({ database }) => database));
  }
  using client = context.connect(values);
  const { databases } = await client.status('');
  // A database without transactions has nothing to upload.
  const backedUp = databases.filter(({ backups, commitTxId }) => backups.length > 0 && commitTxId > 0);
  if (backedUp.length === 0) {
    throw new QuorateError('BACKUP_NOT_FOUND', 'this server has no backups');
  }
  return backedUp.map(({ database }) => database);
}

/** @throws QuorateError BACKUP_CORRUPT if parts of the backup are damaged */
async function verify(
  context: CommandContext,
  values: OptionValues<typeof verifyOptions>,
  database: string,
): Promise<void> {
  const { target = '', databaseId, json } = values;
  const request = { target, database, databaseId };
  const report = await withArchive(context, values, (archive) => verified(context, json, archive, request));
  const { objects, transactions, damaged } = report;
  context.print(json, { database, ...report }, () => {
    const parts = damaged.map(({ key, message }) => `damaged: ${message.includes(key) ? '' : `${key}: `}${message}\n`);
    return `${database}: read ${transactions} transactions in ${objects} objects, ${damaged.length} damaged\n${parts.join('')}`;
  });
  if (damaged.length > 0) {
    throw new QuorateError('BACKUP_CORRUPT', `the backup of ${database} is damaged`, {
      hint: `If the database still exists, test whether its newest state can be restored; if not, this replaces what is damaged: quorate backup test ${database}`,
    });
  }
}

function addTest(group: Command, context: CommandContext): void {
  const command = group
    .command('test <database>')
    .description('Run a test restore on the server and compare the result with the database.');
  onServer(context, command, {}, ['backup test shop']).run(async ({ client, json }, database: string) => {
    using stop = stopSignal();
    const report = (tested: TestBackupResponse) =>
      context.print(json, { database, ...tested }, () => {
        const { target, txId, differsAtTxId } = tested;
        const earlier =
          differsAtTxId === 0
            ? ''
            : `; the difference at transaction ${differsAtTxId} is not repaired yet, see: quorate backup status ${database}`;
        return `${database}: the backup in ${target} matches the database at transaction ${txId}${earlier}\n`;
      });
    await client.backups.test({ database }, report, stop.signal);
  });
}

function addSnapshot(group: Command, context: CommandContext): void {
  const command = group
    .command('snapshot <database>')
    .description('Upload a full snapshot from the primary, so that later restores need no earlier transactions.');
  onServer(context, command, {}, ['backup snapshot shop']).run(async ({ client, json }, database: string) => {
    using stop = stopSignal();
    const { snapshots } = await client.backups.snapshot({ database }, stop.signal);
    if (snapshots.length === 0) {
      throw new QuorateError('BACKUP_NOT_FOUND', `${database} has no backup on this server`, {
        hint: 'Run the command on its primary. An empty database has none; for others, start the server with --backup-to.',
      });
    }
    for (const { target, txId } of snapshots) {
      context.print(json, { database, target, txId }, () => {
        return `${database}: the backup in ${target} has a new snapshot at transaction ${txId}\n`;
      });
    }
  });
}

/** Shows the progress of a check, and returns its last message. */
async function verified(
  { streams, runtime }: CommandContext,
  isSilent: boolean,
  archive: BackupArchive,
  request: VerifyBackupRequest,
): Promise<BackupReport> {
  using line = new ProgressLine(streams, runtime.clock);
  let result: BackupReport | undefined;
  await archive.verify(request, ({ objects, totalObjects, report }) => {
    result = report;
    if (!isSilent) {
      line.show('verify', `${request.database}: read ${objects} of ${totalObjects} objects`);
    }
  });
  if (result === undefined) {
    throw new QuorateError('UNAVAILABLE', 'the check of the backup was interrupted', {
      hint: 'Run the command again.',
    });
  }
  return result;
}

/** Uses the backups at `--target` from here, or else those of the server. */
async function withArchive<T>(
  context: CommandContext,
  { target, backupKeyFile: keyFile, json: _, ...connection }: ArchiveValues,
  use: (archive: BackupArchive) => Promise<T>,
): Promise<T> {
  if (target === undefined) {
    using client = context.connect(connection);
    return await use(client.backups);
  }
  await using backups = new NodeBackups(context.runtime, {
    backupKeyFile: keyFile,
    allowPlainText: connection.allowPlainText,
  });
  return await use(new LocalArchive(backups));
}
