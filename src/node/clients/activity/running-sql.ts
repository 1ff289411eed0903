/** Describes SQL that is running for a client, so that users can list it and interrupt it. */
import type { StopRead } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Statement } from '../../../sqlite/interface.ts';
import type { Identity } from '../auth/authenticator.ts';
import type { ConnectionAddresses } from '../connections/connections.ts';

/** Where SQL comes from; `name` is the database. */
export interface SqlSource {
  readonly name: string;
  readonly identity: Pick<Identity, 'user' | 'isNode'>;
  readonly client: ConnectionAddresses;
  /** The text by which its sender can stop it, such as a replica that has forwarded it. */
  readonly stopToken?: string | undefined;
}

/** The transaction of a running statement. */
interface SurroundingTransaction {
  readonly id: number;
  readonly address: string;
  /** Whether it has the write lock, or waits for it. */
  readonly lock: 'none' | 'awaited' | 'held';
  /** Stops the running statement. Undefined if it cannot be interrupted. */
  readonly stopStatement: StopRead | undefined;
}

/** A statement that has not been answered yet, or several that were sent together. */
export interface RunningSql {
  readonly id: number;
  readonly source: SqlSource;
  readonly statements: readonly Statement[];
  /** When it began, by the monotonic clock, in milliseconds. */
  readonly startedAtMs: number;
  /** Whether it is a transaction by itself that needs the write lock. */
  readonly writes: boolean;
  readonly transaction: SurroundingTransaction | undefined;
  /** Interrupts the statement. Set once a reader process or a writer has it. */
  stop: StopRead | undefined;
}

/**
 * The outcome of a request to end a statement, transaction or connection. `later`: the writer was asked to end a statement, which it does
 * as soon as it can. `gone`: it had already ended, or is committing.
 */
export type EndOutcome = 'ended' | 'later' | 'gone';

/** Returns the function that interrupts a statement; undefined if it cannot be interrupted. */
export function stopFunctionOf({ transaction, stop }: RunningSql): StopRead | undefined {
  return transaction === undefined ? stop : transaction.stopStatement;
}

/** Whether the writer has a statement, so that it does not end at once when it is stopped. */
export function isOnWriter({ transaction, writes }: RunningSql): boolean {
  return writes || transaction?.lock === 'held';
}

/** Reason for the client whose statement was stopped. */
export function stoppedOnRequestError(): QuorateError {
  return new QuorateError('QUERY_STOPPED', 'the query was stopped on request', {
    hint: 'An administrator can do this, and the user who has sent it.',
  });
}
