/** `quorate backup status --wait`: asks the nodes of a cluster until the backup of each database has everything. */
import { defineOptions, option } from '../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseStatus, StatusResponse } from '../../proto/interface.ts';
import type { CommandContext, Given } from '../command-context.ts';
import {
  type BackupProgress,
  backupProgress,
  isMemberWithoutBackup,
  isStandby,
  isSystemGroup,
} from './backup-progress.ts';
import { backupErrorsText } from './backup-text.ts';
import { OtherMembers } from './other-members.ts';

/** The options of `quorate backup status`. */
export const statusOptions = defineOptions('Waiting', {
  wait: option.boolean(
    { default: false },
    'Wait until all transactions are backed up, for example before a risky change.',
  ),
  waitTimeoutMs: option.duration({ default: 300_000 }, 'Time limit for --wait.'),
});

/** Shortest pause between two rounds of questions, in milliseconds. A large cluster gets as long as the last round took. */
const waitIntervalMs = 100;

/**
 * Waits until everything is in the backups, whichever member of a group uploads them. Returns their last status.
 * @param database empty for all
 * @throws QuorateError WAIT_TIMEOUT, BACKUP_CONFLICT; UNAUTHENTICATED, UNAVAILABLE … if no uploading member answers
 */
export async function untilBackedUp(
  context: CommandContext,
  values: Given<typeof statusOptions>,
  database: string,
  signal: AbortSignal,
): Promise<{ readonly databases: readonly DatabaseStatus[] }> {
  const { client, json } = values;
  const { clock, timers } = context.runtime;
  const endMs = clock.monotonicMs() + values.waitTimeoutMs;
  using members = new OtherMembers(context, values);
  // Busy databases may never be complete at the same moment, so each has to be only once.
  const complete = new Map<string, BackupProgress>();
  await requireDatabasesKnown(client, database);
  for (let reported = ''; ;) {
    const beganMs = clock.monotonicMs();
    const own = await statusWithNodes(client, database);
    const { answers, refusal } = await askOthers(own, members, database);
    const all = backupProgress(own, answers).map((one) => complete.get(one.status.database) ?? one);
    const late = all.filter(({ state }) => state !== 'complete');
    const databases = all.map(({ status }) => status);
    if (late.length === 0 || signal.aborted) {
      return { databases };
    }
    for (const one of all.filter(({ state }) => state === 'complete')) {
      complete.set(one.status.database, one);
    }
    const unknown = unknownText(late);
    const errors = backupErrorsText(databases) + (unknown && `${unknown}\n`);
    if (errors !== reported && !json) {
      context.streams.err(errors);
    }
    reported = errors;
    if (clock.monotonicMs() >= endMs) {
      throw waitedTooLong(late, refusal);
    }
    await timers.sleep(Math.max(waitIntervalMs, clock.monotonicMs() - beganMs), signal).catch(() => {});
  }
}

/** A node without its coordinator does not know which databases the others have. @throws QuorateError COORDINATOR_UNAVAILABLE */
async function requireDatabasesKnown(client: NodeClient, named: string): Promise<void> {
  if (named !== '') {
    return;
  }
  const { databases } = await client.clusterStatus();
  const knowsNoGroup = async () =>
    databases.some(({ inGroup }) => inGroup) && (await client.groups.list('')).length === 0;
  try {
    if (databases.some(({ nodes }) => nodes !== undefined) || (await knowsNoGroup())) {
      await client.groups.list('', true);
    }
  } catch (cause) {
    const { code, message } = asQuorateError(cause);
    if (code !== 'PERMISSION_DENIED') {
      throw new QuorateError(code, `cannot tell which databases the cluster has: ${message}`, {
        hint: 'Ask another node, or name one database.',
        cause,
      });
    }
  }
}

/** Only the status of all databases says which nodes have each. */
async function statusWithNodes(client: NodeClient, database: string): Promise<StatusResponse> {
  const named = database === '' ? undefined : await client.status(database);
  if (named?.databases.every(({ inGroup }) => !inGroup)) {
    return named;
  }
  const all = await client.clusterStatus();
  const { nodes } = all.databases.find((one) => one.database === database) ?? {};
  return named === undefined ? all : { ...named, databases: named.databases.map((one) => ({ ...one, nodes })) };
}

/**
 * Asks the members if they may know more than `own`. Returns their answers, and the error of the first one that gave none.
 * @throws QuorateError UNAUTHENTICATED, UNAVAILABLE … if an answer is needed and none comes
 */
async function askOthers(
  own: StatusResponse,
  members: OtherMembers,
  database: string,
): Promise<{ answers: readonly StatusResponse[]; refusal: QuorateError | undefined }> {
  const needsAnswer = own.databases.some((one) => one.nodes !== undefined || isStandby(one));
  // A replica may upload all databases that it knows, while another node has a publication.
  const isReplica = own.databases.some((one) => isSystemGroup(one) && one.role === 'replica');
  if (!needsAnswer && !isReplica && !own.databases.some(isMemberWithoutBackup)) {
    return { answers: [], refusal: undefined };
  }
  const { answers, refusals } = await members.statuses(database, own.databases);
  const [refusal] = refusals;
  if (needsAnswer && refusal !== undefined && answers.length === 0) {
    throw refusal;
  }
  const seesBackup = [own, ...answers].some(({ databases }) => databases.some(({ backups }) => backups.length > 0));
  if (refusal !== undefined && !seesBackup && own.databases.some(isMemberWithoutBackup)) {
    throw new QuorateError(refusal.code, `cannot tell whether another member has a backup: ${refusal.message}`, {
      hint: 'Check the nodes with quorate status, and give all of them the same settings for backups.',
      cause: refusal,
    });
  }
  return { answers, refusal };
}

/** Empty if the state of all backups is known. */
function unknownText(late: readonly BackupProgress[]): string {
  const unknown = late.filter(({ state }) => state === 'unknown');
  const names = unknown.map(({ status }) => status.database).join(', ');
  const nodes = [...new Set(unknown.flatMap(({ silentNodes = [] }) => silentNodes))].join(', ');
  return names && `cannot tell whether everything is in the backup of ${names}: no working copy answers on ${nodes}`;
}

function waitedTooLong(progress: readonly BackupProgress[], refusal: QuorateError | undefined): QuorateError {
  const unknown = unknownText(progress);
  if (unknown !== '') {
    return new QuorateError('WAIT_TIMEOUT', unknown, {
      hint: 'Check these nodes with quorate status. This command must reach them at their addresses in the cluster.',
    });
  }
  const late = progress.map(({ status }) => status);
  const [failure] = late.flatMap(({ backups }) => backups.flatMap(({ lastError }) => lastError ?? []));
  const names = late.map(({ database }) => database).join(', ');
  if (failure === undefined && refusal !== undefined && late.some(isStandby)) {
    const message = `cannot tell whether everything is in the backup of ${names}, because a member gives no status: ${refusal.message}`;
    return new QuorateError('WAIT_TIMEOUT', message, {
      hint: 'Check the nodes with quorate status. This command must reach them, with a token that all accept: quorate token create',
    });
  }
  const reason = failure === undefined ? '' : `: ${failure.message}`;
  return new QuorateError('WAIT_TIMEOUT', `not everything is in the backup of ${names} yet${reason}`, {
    hint: failure?.hint || 'The upload continues. To wait longer, use --wait-timeout.',
  });
}
