import type { WriterAttachment } from '../../database/interface.ts';
import { QuorateError, type SerializedError } from '../../errors/interface.ts';
import type { RoleEvent } from '../../node/interface.ts';
import type { TermStart } from '../../position/interface.ts';
import type { HostCall, HostReady } from '../host-messages.ts';

/** Messages to the process that runs the node. `database`: the id of the call that has attached it. */
export type ToOwner =
  | readonly [kind: 'hello', version: string]
  | readonly [kind: 'call', id: number, call: HostCall, request: unknown]
  | readonly [kind: 'write', database: number, requests: readonly unknown[]]
  | readonly [kind: 'detach', database: number];

export type FromOwner =
  | readonly [kind: 'ready', ready: HostReady]
  | readonly [kind: 'refused', error: SerializedError]
  | readonly [kind: 'answer', id: number, answer: unknown]
  | readonly [kind: 'error', id: number, error: SerializedError]
  /** Sent before the replies to the writes that have changed them. */
  | readonly [kind: 'positions', database: number, positions: PositionsNews]
  | readonly [kind: 'replies', database: number, replies: readonly unknown[]]
  /** The database was closed, deleted or replaced. */
  | readonly [kind: 'ended', database: number, isReplaced: boolean]
  | readonly [kind: 'role', event: RoleEvent];

/** The positions that clients of a database use. */
export interface PositionsNews {
  readonly content: number;
  readonly applied: number;
  /** The version of the writer's seqlock. Processes of released versions read it under this name. */
  readonly turns: number;
  /** See the slot of `SharedPositions`. Earlier versions do not send it. */
  readonly outdated?: number;
  /** Likewise. */
  readonly partial?: number;
  /** Undefined if they are the same as before. */
  readonly termStarts: readonly TermStart[] | undefined;
}

/** The answer to `attach` in another process. */
export interface OwnedDatabase {
  readonly directory: string;
  readonly limits: WriterAttachment['limits'] & {
    readonly transactionIdleTimeoutMs: number;
    readonly transactionTotalTimeoutMs: number;
    readonly queryTimeoutMs: number;
  };
}

/** Messages are encoded by V8, and older versions of Node.js cannot read the encoding of some newer ones. */
export function otherNodeVersion(): QuorateError {
  return new QuorateError('DATABASE_LOCKED', 'a process with an incompatible version of Node.js has the folder open', {
    hint: 'Stop all processes that use the folder, and start them with one version of Node.js.',
  });
}
