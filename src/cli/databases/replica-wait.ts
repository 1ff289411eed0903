import { isErrorCode, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { rowCopyProgressText } from '../../node/interface.ts';
import type { DatabaseStatus, ErrorInfo, ReplicatorStatus } from '../../proto/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { progressText } from '../status/storage-text.ts';
import { lineBarWidth, ProgressLine } from '../terminal/progress-line.ts';
import { stopSignal } from '../terminal/stop-signal.ts';

/** States that a replica cannot leave without an administrator. */
const stuck: ReadonlySet<string> = new Set(['refused', 'diverged', 'stopped']);

/** Whether a replica has its content: it is streaming or idle or, with a schedule, was refreshed. */
export function isReady({ state }: ReplicatorStatus): boolean {
  return state === 'streaming' || state === 'idle' || state === 'scheduled';
}

/**
 * Shows the progress of a new replica until it is ready, and has everything that its upstream had when the stream began. A delayed replica
 * gets that later. Ctrl-C ends only the display.
 * @param isQuiet only waits
 * @throws QuorateError why the replica cannot continue
 */
export async function waitForReplica(
  context: CommandContext,
  client: NodeClient,
  name: string,
  isQuiet = false,
): Promise<void> {
  using line = progressLine(context, isQuiet);
  let wantedTxId: number | undefined;
  await pollReplica(context, client, name, (status) => {
    const { replicator, appliedTxId } = existing(name, status);
    if (replicator === undefined) {
      return status;
    }
    if (isReady(replicator)) {
      const missing = missingTransactions(replicator);
      wantedTxId ??= appliedTxId + missing;
      if (missing === 0 || appliedTxId >= wantedTxId) {
        return status;
      }
      line.show('catching up', `${name}: applied transaction ${appliedTxId} of ${wantedTxId}`);
      return undefined;
    }
    line.show(keyOf(replicator), replicaProgress(name, replicator));
    if (stuck.has(replicator.state)) {
      line.end();
      throw reasonOf(`the replica ${name} is ${replicator.state}`, replicator.lastError);
    }
    return undefined;
  });
}

/** Transactions that a replica could show now. */
function missingTransactions({ state, delayMs, lagTransactions }: ReplicatorStatus): number {
  return state === 'streaming' && delayMs === 0 ? lagTransactions : 0;
}

/**
 * Shows how far a publication has copied its rows, until it has all of them. Ctrl-C ends only the display.
 * @param isQuiet only waits
 * @param source the one that matters, if the database collects several
 * @throws QuorateError why it cannot continue now
 */
export async function waitForPublication(
  context: CommandContext,
  client: NodeClient,
  name: string,
  isQuiet: boolean,
  source?: string,
): Promise<DatabaseStatus | undefined> {
  using line = progressLine(context, isQuiet);
  return await pollReplica(context, client, name, (status) => {
    const { publication: all } = existing(name, status);
    const publication = all?.sources.find((one) => one.source === source) ?? all;
    // Until it has taken something, it does not know its progress.
    const isCopied = publication?.progress === undefined && publication?.takenTxId !== 0;
    // Once a publication has all rows, an error concerns later changes, and its status shows it. The replica of a source may lack rows.
    if (publication?.lastError !== undefined && (!isCopied || source !== undefined)) {
      line.end();
      throw reasonOf(`${name} was created but cannot copy all rows now`, publication.lastError);
    }
    if (publication?.progress !== undefined) {
      line.show('copying', `${name}: ${rowCopyProgressText(publication.progress)}`);
    }
    return isCopied ? status : undefined;
  });
}

function progressLine({ streams, runtime }: CommandContext, isQuiet: boolean): ProgressLine {
  return new ProgressLine(isQuiet ? { ...streams, out: () => {} } : streams, runtime.clock);
}

function existing(name: string, status: DatabaseStatus | undefined): DatabaseStatus {
  if (status === undefined) {
    throw new QuorateError('DATABASE_NOT_FOUND', `the database ${name} no longer exists`);
  }
  return status;
}

function keyOf({ state, snapshot }: ReplicatorStatus): string {
  return snapshot === undefined ? state : `${state} a snapshot`;
}

function replicaProgress(name: string, { state, reason, snapshot }: ReplicatorStatus): string {
  if (snapshot !== undefined) {
    return `${name}: ${state} ${progressText(snapshot, lineBarWidth)}`;
  }
  if (state === 'copying') {
    return `${name}: the upstream is creating a snapshot`;
  }
  return `${name}: ${state}${reason === '' ? '' : `: ${reason}`}`;
}

function reasonOf(problem: string, lastError: ErrorInfo | undefined): QuorateError {
  const code = isErrorCode(lastError?.code) ? lastError.code : 'UNAVAILABLE';
  return new QuorateError(code, `${problem}: ${lastError?.message ?? ''}`, {
    hint: lastError?.hint === '' ? undefined : lastError?.hint,
  });
}

const intervalMs = 250;

/** How long all attempts of a replica may fail before a command stops waiting for it, in milliseconds. */
const failingLimitMs = 60_000;

/**
 * Looks at the status of a database until `look` returns something. Undefined after Ctrl-C.
 * @throws QuorateError what `look` throws; why the attempts of its replica fail, if it has not copied anything for a minute
 */
async function pollReplica<Found>(
  { runtime }: CommandContext,
  client: NodeClient,
  database: string,
  look: (status: DatabaseStatus | undefined) => Found | undefined,
): Promise<Found | undefined> {
  using stop = stopSignal();
  let sinceMs = runtime.clock.monotonicMs();
  while (!stop.signal.aborted) {
    const [status] = (await client.status(database)).databases;
    const found = look(status);
    if (found !== undefined) {
      return found;
    }
    const replicator = status?.replicator;
    const nowMs = runtime.clock.monotonicMs();
    if (replicator !== undefined && isCopying(replicator)) {
      sinceMs = nowMs;
    } else if (replicator !== undefined && isFailing(replicator) && nowMs - sinceMs >= failingLimitMs) {
      throw failing(database, replicator);
    }
    await runtime.timers.sleep(intervalMs, stop.signal).catch(() => {});
  }
  return undefined;
}

function isCopying({ state, snapshot }: ReplicatorStatus): boolean {
  return snapshot !== undefined || state === 'copying' || state === 'installing';
}

function isFailing({ state }: ReplicatorStatus): boolean {
  return state === 'backing-off' || state === 'snapshot-needed';
}

/** The server continues the attempts. */
function failing(database: string, { state, lastError }: ReplicatorStatus): QuorateError {
  const code = isErrorCode(lastError?.code) ? lastError.code : 'UNAVAILABLE';
  return new QuorateError(code, `${database} cannot replicate yet: ${lastError?.message ?? state}`, {
    hint: `${lastError?.hint || 'Check the upstream.'} The server keeps trying: quorate status ${database} --watch`,
  });
}

interface StreamingWait {
  readonly context: CommandContext;
  readonly client: NodeClient;
  readonly database: string;
  /** Called with each status. */
  readonly onStatus?: (replicator: ReplicatorStatus) => void;
}

/**
 * Waits until a replica is streaming; returns the last transaction that it has applied.
 * @throws QuorateError CANCELLED after Ctrl-C; why the replica stopped, if it needs an administrator, or why its attempts fail
 */
export async function untilStreaming({ context, client, database, onStatus }: StreamingWait): Promise<number> {
  const appliedTxId = await pollReplica(context, client, database, (status) => {
    const { replicator } = status ?? {};
    if (replicator === undefined) {
      return undefined;
    }
    onStatus?.(replicator);
    refuseStopped(replicator);
    return isReady(replicator) ? status?.appliedTxId : undefined;
  });
  if (appliedTxId !== undefined) {
    return appliedTxId;
  }
  throw new QuorateError('CANCELLED', 'stopped waiting; the server continues in the background', {
    hint: `To see its progress: quorate status ${database} --watch`,
  });
}

/** Ends the wait if the replica needs an administrator. */
function refuseStopped({ state, lastError, reason }: ReplicatorStatus): void {
  if (state === 'diverged' || state === 'refused') {
    const code = isErrorCode(lastError?.code) ? lastError.code : 'DIVERGED';
    throw new QuorateError(code, lastError?.message ?? reason, { hint: lastError?.hint });
  }
}
