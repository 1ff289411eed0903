import { endedSession } from '../../admin/interface.ts';
import type { QuorateDatabase } from '../../api/interface.ts';
import { isQuorateError, type QuorateError } from '../../errors/interface.ts';
import { type DeliveryOptions, deliverChanges } from './delivery.ts';

/** Milliseconds between two looks at the process that delivers instead of this one. */
const lookMs = 5_000;

/** Time that the other process has to deliver a change, in addition to its attempts, in milliseconds. */
const graceMs = 60_000;

/** Members of a multi-primary database have consumers of their own. Earlier servers do not say which database it is. */
const stateSql = `SELECT session, token, stored_at AS storedAt FROM quorate_consumers
WHERE name = ? AND lower(hex(database_id)) = coalesce(?, lower(hex(database_id))) ORDER BY stored_at DESC LIMIT 1`;

export interface TurnOptions extends DeliveryOptions {
  /** To see what the other process does. */
  readonly client: Pick<QuorateDatabase, 'changes' | 'get'>;
}

/**
 * Delivers changes as `deliverChanges` does. If another process continues as the same consumer, this one waits until that has ended, or
 * delivers nothing any more, and then continues.
 */
export async function deliverInTurns(options: TurnOptions, stop: AbortSignal): Promise<void> {
  while (!stop.aborted) {
    try {
      return await deliverChanges(options, stop);
    } catch (error) {
      const isReplaced = isQuorateError(error) && error.code === 'CONSUMER_REPLACED';
      if (!isReplaced || !(await waitForTurn(options, error, stop))) {
        throw error;
      }
    }
  }
}

interface ConsumerState {
  readonly session: string;
  readonly token: string;
  readonly storedAt: string;
}

/** Returns false if the consumer was forgotten. */
async function waitForTurn(options: TurnOptions, { details }: QuorateError, stop: AbortSignal): Promise<boolean> {
  const { client, changes, retryForMs, runtime, report } = options;
  const { clock, timers } = runtime;
  const read = () =>
    client.get<ConsumerState>(stateSql, [changes.consumer, (details?.['databaseId'] as string | undefined) ?? null]);
  let last = await read();
  let changedMs = clock.monotonicMs();
  if (last !== undefined) {
    report({ kind: 'waiting', consumer: changes.consumer });
  }
  while (last !== undefined && !last.session.startsWith(endedSession) && !stop.aborted) {
    await timers.sleep(lookMs, stop).catch(() => {});
    // Without a server, nobody delivers.
    const state = await read().catch(() => last);
    if (state?.storedAt !== last.storedAt || state.session !== last.session) {
      changedMs = clock.monotonicMs();
    } else if (clock.monotonicMs() - changedMs > retryForMs + graceMs && (await hasChanges(options, state.token))) {
      return true;
    }
    last = state;
  }
  return last !== undefined;
}

/** Whether the other process has something to deliver. */
async function hasChanges({ client, changes }: TurnOptions, token: string): Promise<boolean> {
  if (token === '') {
    return true;
  }
  const { tables, where, ignoreDrops } = changes;
  let isStarted = false;
  for await (const transaction of client.changes({ tables, where, ignoreDrops, after: token, heartbeats: true })) {
    if (transaction.changes.length > 0 || isStarted) {
      return transaction.changes.length > 0;
    }
    // The first heartbeat only says that the stream has begun.
    isStarted = true;
  }
  return false;
}
