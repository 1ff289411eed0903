import type { Command } from 'commander';
import { withRestoreCommand } from '../../backup/interface.ts';
import {
  backupOptions,
  databaseLimitOptions,
  defineOptions,
  nodeLimitOptions,
  type OptionValues,
  option,
  parseOptions,
  replicationLimitOptions,
  securityOptions,
  tlsOptions,
} from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { shellWord } from '../../formats/interface.ts';
import type { BackupRestorer } from '../../grpc-client/interface.ts';
import {
  type BackupWithTerm,
  bytesText,
  LocalArchive,
  LocalRestorer,
  Node,
  noReplication,
  placeRestoredFiles,
} from '../../node/interface.ts';
import type { RestoredDatabase, RestorePlan, RestoreProgress, RestoreRequest } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';
import { barText } from '../status/storage-text.ts';
import { parseMoment } from '../terminal/moment.ts';
import { writeProblems } from '../terminal/output.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { databaseIdOption } from './backup-commands.ts';
import { restoreRows } from './restore-rows-command.ts';
import { chooseServer, leftBehind, refuseOtherServers, withoutReplicas } from './server-choice.ts';

const restoreOptions = {
  ...defineOptions('Backups', {
    from: option.string(
      { placeholder: 'URL' },
      'Backup location: s3://BUCKET/PREFIX or file:///DIRECTORY (default: the backup target of the database).',
    ),
    backupKeyFile: backupOptions.backupKeyFile,
  }),
  ...databaseIdOption,
  ...defineOptions('Moment (default: the newest transaction)', {
    toTime: option.string(
      { placeholder: 'TIME' },
      'Restore the state at this time, such as 2026-01-31T14:05Z or 10m ago.',
    ),
    toTx: option.integer({ min: 1 }, 'Restore up to and including this transaction.'),
    beforeTx: option.integer({ min: 2 }, 'Restore up to the transaction before this one.'),
  }),
  ...defineOptions('Result', {
    as: option.string(
      { placeholder: 'NAME' },
      'Name of the restored database (default: the old name, with "-restored" if that database exists).',
    ),
    yes: option.boolean(
      { default: false },
      'Replace the database if the name is taken. Its data is deleted, but an application file is kept.',
    ),
    dryRun: option.boolean({ default: false }, 'Only show what would be restored.'),
    dataDir: option.path(
      { placeholder: 'DIR' },
      'Restore into the data directory of a server that is not running. Needs no server.',
    ),
    all: option.boolean(
      { default: false },
      'Restore the users of a server, and its databases except deleted ones; needs --data-dir.',
    ),
  }),
  ...clientOptions,
} as const;

type Values = OptionValues<typeof restoreOptions>;

export function addRestoreCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('restore [database]')
    .description('Restore a database from its backup, by default beside the existing one.');
  describe(command, restoreOptions, [
    'restore shop --to-time "2026-01-31 14:05"',
    'restore shop --before-tx 1042 --as shop-before-delete',
    'restore shop --from s3://backups/production --data-dir ./data',
    'restore --all --from s3://backups/production --data-dir ./data',
  ]).action(async (database = '') => {
    const { values } = context.parse(command, restoreOptions);
    if ((database === '') !== values.all) {
      throw new QuorateError('INVALID_ARGUMENT', 'name one database, or pass --all', {
        hint: 'List what can be restored with: quorate backup list',
      });
    }
    const request = requestOf(database, values, context.runtime.clock.nowMs());
    if (values.dataDir !== undefined) {
      return await restoreOffline(context, values, request, values.dataDir);
    }
    if (values.all) {
      throw new QuorateError('INVALID_ARGUMENT', '--all restores a whole server into an empty data folder', {
        hint: 'Add --data-dir DIR.',
      });
    }
    using client = context.connect(values);
    await restore(context, values, client.backups, request);
  });
}

function requestOf(database: string, values: Values, nowMs: number): RestoreRequest {
  const { from: target = '', databaseId, as: newName = '', yes: replace, dryRun, toTime, toTx, beforeTx } = values;
  if ([toTime, toTx, beforeTx].filter((value) => value !== undefined).length > 1) {
    throw new QuorateError('INVALID_ARGUMENT', 'use only one of --to-time, --to-tx and --before-tx');
  }
  const txId = toTx ?? (beforeTx === undefined ? undefined : beforeTx - 1);
  const common = { target, database, databaseId, newName, replace, dryRun };
  if (toTime !== undefined) {
    const atMs = parseMoment('to-time', toTime, nowMs);
    if (atMs > nowMs) {
      throw new QuorateError('INVALID_ARGUMENT', `--to-time is in the future: ${isoTime(atMs)}`, {
        hint: 'A time without a time zone is local time. To restore the newest state, leave out --to-time.',
      });
    }
    return { ...common, until: { $case: 'timeMs', value: atMs } };
  }
  return txId === undefined ? common : { ...common, until: { $case: 'txId', value: txId } };
}

/** Restores into a data folder. With `--all`, databases that are there already are kept, so that the command can be repeated. */
async function restoreOffline(
  context: CommandContext,
  values: Values,
  request: RestoreRequest,
  directory: string,
): Promise<void> {
  if (request.target === '') {
    throw new QuorateError('INVALID_ARGUMENT', 'without a server, a restore needs the place of the backup', {
      hint: 'Add --from s3://BUCKET/PREFIX or --from file:///FOLDER.',
    });
  }
  await using node = await openOffline(context, directory, values);
  await restoreInto(context, values, request, node);
  if (!request.dryRun) {
    writeProblems(context.streams, await placeRestoredFiles(node, { isWholeNode: request.database === '' }));
  }
}

async function restoreInto(
  context: CommandContext,
  values: Values,
  request: RestoreRequest,
  node: Node,
): Promise<void> {
  const { json } = values;
  const { directory } = node.options;
  if (request.database !== '') {
    const restorer = new LocalRestorer({ archive: new LocalArchive(node.backups), node });
    return await restore(context, values, restorer, request);
  }
  const { backups, replicas } = withoutReplicas((await new LocalArchive(node.backups).listWithTerms(request)).backups);
  const atMs = request.until?.$case === 'timeMs' ? request.until.value : undefined;
  const { serverId, databases, deleted } = chooseServer(backups, request.databaseId, atMs);
  const archive = new LocalArchive(node.backups, { serverId });
  if (request.databaseId === '' && serverId !== '') {
    refuseOtherServers(backups, await archive.unrelatedServers(request));
  }
  const outdated = leftBehind(backups, serverId, atMs).filter(({ database }) => !node.databases.has(database));
  refuseMovedBackups(outdated, values);
  const restorer = new LocalRestorer({ archive, node, isWholeServer: true, isServerChosen: request.databaseId !== '' });
  for (const database of databases) {
    if (!node.databases.has(database)) {
      await restore(context, values, restorer, { ...request, database, databaseId: '' });
    } else if (!json) {
      context.streams.out(`${database} is already in ${directory}\n`);
    }
  }
  writeProblems(
    context.streams,
    outdated.map(({ database }) => `${database} lacks the writes since its backup was turned off`),
  );
  writeProblems(
    context.streams,
    deleted.map((name) => `${name} is left out, because it was deleted. To get it, give its name instead of --all.`),
  );
  writeProblems(
    context.streams,
    replicas.map(
      (name) => `${name} is left out, because it was a replica. To make it a primary, give its name instead of --all.`,
    ),
  );
}

/** A server would take writes on an outdated state, although a newer one exists. @throws QuorateError BACKUP_CONFLICT */
function refuseMovedBackups(outdated: readonly BackupWithTerm[], values: Values): void {
  const moves = outdated.flatMap(({ database, movedTo: [from] = [] }) =>
    from === undefined ? [] : { database, from },
  );
  const [first] = moves;
  if (first === undefined) {
    return;
  }
  const { database, from } = first;
  const others = moves.length > 1 ? `, and ${moves.length - 1} more have moved` : '';
  const command = ['quorate restore', database, ...placeFlags({ ...values, from })].join(' ');
  throw new QuorateError('BACKUP_CONFLICT', `the backup of ${database} has moved to ${from}${others}`, {
    hint: `Run ${command}, then repeat this command. If that location is lost, restore ${database} by its name from here, or delete its folder here.`,
  });
}

/** Shows what is restored, the progress, and the result. */
async function restore(
  context: CommandContext,
  values: Values,
  restorer: BackupRestorer,
  request: RestoreRequest,
): Promise<void> {
  const { json } = values;
  using stop = stopSignal();
  using line = new ProgressLine(context.streams, context.runtime.clock);
  const restoring = restorer.restore(
    request,
    ({ message }) => {
      if (message?.$case === 'progress') {
        if (!json) {
          line.show(message.value.phase, progressText(message.value));
        }
        return;
      }
      line.end();
      if (message?.$case === 'plan') {
        const { value } = message;
        writeProblems(context.streams, value.problems);
        context.print(json, value, () => planText(request, value));
      } else if (message?.$case === 'restored') {
        const { value } = message;
        context.print(json, value, () => restoredText(request, value));
      }
    },
    stop.signal,
  );
  await restoring.catch((error: unknown) => {
    throw withRestoreCommand(error, (command) => [command, ...placeFlags(values)].join(' '));
  });
}

/** The flags that say from where and to where a database is restored. `--yes` is left out, because another state needs a new decision. */
function placeFlags({ from, backupKeyFile, dataDir, as }: Values): string[] {
  const flags = { '--from': from, '--backup-key-file': backupKeyFile, '--data-dir': dataDir, '--as': as };
  return Object.entries(flags).flatMap(([flag, value]) => (value === undefined ? [] : [flag, shellWord(value)]));
}

function planText(
  { database, dryRun, until }: RestoreRequest,
  { newName, replaces, txId, atMs, sizeBytes }: RestorePlan,
): string {
  const place = newName === database ? '' : ` as ${newName}`;
  const verb = dryRun ? 'would restore' : 'restoring';
  const loss = replaces ? `; this replaces the existing database ${newName}` : '';
  const moment = until?.$case === 'timeMs' ? `, the state of ${isoTime(until.value)}` : '';
  return `${verb} ${database}${place}${moment}, up to transaction ${txId} of ${isoTime(atMs)} (${bytesText(sizeBytes)} to read)${loss}\n`;
}

/** Names the next step if the restored database is beside the original. */
function restoredText({ database }: RestoreRequest, restored: RestoredDatabase): string {
  const next =
    restored.database === database
      ? ''
      : `to compare it, and copy rows back: ${restoreRows(database, restored.database)}\n`;
  const kept =
    restored.keptIn === undefined
      ? ''
      : `the replaced file and its log, with any writes that the backup lacks, are kept in ${restored.keptIn}\n`;
  return `restored ${restored.database}, up to transaction ${restored.txId}\n${kept}${next}`;
}

function progressText({ phase, fraction, bytes, bytesPerSecond }: RestoreProgress): string {
  return `${phase.padEnd(12)} ${barText(fraction)}  ${bytesText(bytes)}, ${bytesText(bytesPerSecond)}/s`;
}

const options = {
  ...securityOptions,
  ...tlsOptions,
  ...databaseLimitOptions,
  ...nodeLimitOptions,
  ...replicationLimitOptions,
} as const;

/** Opens a data folder without a server. @throws QuorateError DATABASE_LOCKED if a server uses it */
async function openOffline(
  context: CommandContext,
  directory: string,
  { backupKeyFile, allowPlainText }: { readonly backupKeyFile: string | undefined; readonly allowPlainText: boolean },
): Promise<Node> {
  const { runtime, env } = context;
  const { values } = parseOptions(options, { env, files: runtime.files });
  return await Node.open(
    {
      directory,
      replication: noReplication,
      backup: { backupKeyFile },
      security: values,
      tls: { ...values, allowPlainText },
      limits: values,
      databaseLimits: values,
      replicationLimits: values,
    },
    runtime,
  );
}
