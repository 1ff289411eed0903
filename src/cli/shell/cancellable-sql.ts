/** Runs SQL that Ctrl-C can cancel. Cancelling the call of a write would lose its outcome, so the server is asked to stop it instead. */
import { randomUUID } from 'node:crypto';
import { stoppedBySignal } from '../../api/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../../errors/interface.ts';
import { type ExecuteAnswer, type ExecuteOptions, type NodeClient, sqlMayWrite } from '../../grpc-client/interface.ts';
import { createNodeRuntime, Schedule } from '../../runtime/interface.ts';
import { type Statement, splitStatements } from '../../sqlite/interface.ts';

/** How long a cancelled write waits for its outcome, in milliseconds. */
const outcomeWaitMs = 5_000;

/** Milliseconds between two requests to stop. Each is an entry in the server's audit log. */
const repeatMs = 1_000;

const { timers } = createNodeRuntime();

/** What to print if SQL has succeeded although it was cancelled. */
export const tooLateWarning =
  'warning: too late to cancel: the statement has finished, and any changes are committed\n';

/**
 * Like `NodeClient.execute`. It still succeeds if the signal comes too late.
 * @throws QuorateError CANCELLED if the signal has ended the statements without any effect; COMMIT_IN_DOUBT …
 */
export async function executeCancellably(
  client: NodeClient,
  database: string,
  statements: readonly Statement[],
  { signal, ...options }: ExecuteOptions & { readonly signal: AbortSignal },
): Promise<ExecuteAnswer> {
  if (options.waitFor !== undefined && !statements.every(onlyReads)) {
    await awaitPosition(client, database, { waitFor: options.waitFor, timeoutMs: options.timeoutMs, signal });
  }
  requireNotCancelled(signal);
  using schedule = new Schedule(timers);
  const call = new AbortController();
  const stopToken = randomUUID();
  let isRead: boolean | undefined;
  const stop = () => {
    isRead ??= statements.every(onlyReads);
    if (isRead) {
      return call.abort();
    }
    client.activity.stop(stopToken).catch(() => {});
    schedule.within(outcomeWaitMs, () => call.abort());
  };
  try {
    const answer = client.execute(database, statements, { ...options, stopToken, signal: call.signal });
    return await stoppedBySignal(answer, { signal, timers, stop, repeatMs });
  } catch (thrown) {
    const cause = asQuorateError(thrown);
    if (signal.aborted && (isRead || cause.code === 'QUERY_STOPPED')) {
      const hint = isRead ? undefined : rollbackHint(options);
      throw new QuorateError('CANCELLED', 'the statement was cancelled', { cause, hint });
    }
    throw call.signal.aborted && errorCodes[cause.code].outcome === 'unknown' ? unconfirmedError(cause) : thrown;
  }
}

/**
 * Waits for the position of a write in a read, because a server cannot stop a write that still waits for it.
 * @throws QuorateError WAIT_TIMEOUT. Other errors are left to the write, which may succeed where a read is refused
 */
async function awaitPosition(client: NodeClient, database: string, options: ExecuteOptions): Promise<void> {
  try {
    await client.execute(database, [{ sql: 'SELECT 1' }], options);
  } catch (error) {
    if (asQuorateError(error).code === 'WAIT_TIMEOUT') {
      throw error;
    }
  }
}

/** @throws QuorateError CANCELLED */
export function requireNotCancelled(signal: AbortSignal): void {
  if (signal.aborted) {
    throw new QuorateError('CANCELLED', 'the statement was cancelled', { hint: 'It was not started.' });
  }
}

function rollbackHint({ key }: ExecuteOptions): string {
  const earlier = key === undefined ? '' : ' An earlier attempt with the same key may have committed.';
  return `It was rolled back and has no effect.${earlier}`;
}

function onlyReads(statement: Statement): boolean {
  return splitStatements(statement.sql).every((sql) => !sqlMayWrite({ sql }));
}

function unconfirmedError(cause: QuorateError): QuorateError {
  const message = `the server has not confirmed the cancellation within ${outcomeWaitMs} ms; the write may still be committed`;
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    cause,
    hint: 'When quorate top no longer lists it, check the data before you retry.',
  });
}
