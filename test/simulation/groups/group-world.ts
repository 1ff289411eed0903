import type { DatabaseSettings } from '../../../src/database/interface.ts';
import { type ErrorCode, QuorateError } from '../../../src/errors/interface.ts';
import type { NodeWorld } from '../node-world.ts';
import { world } from '../simulated-time.ts';
import type { Calls } from './calls.ts';
import type { CoordinatorServer } from './coordinator-server.ts';
import type { GroupPlan } from './group-plan.ts';
import type { MemberNode } from './member-node.ts';
import type { OpenReaders } from './open-readers.ts';

/** What all nodes of a simulation of groups share, beside what those of any simulation do. */
export interface GroupWorld {
  readonly nodes: NodeWorld;
  readonly plan: GroupPlan;
  readonly calls: Calls;
  readonly coordinator: CoordinatorServer;
  readonly readers: OpenReaders;
  /** @throws Error for a name that no node has */
  node(name: string): MemberNode;
}

/** A change of a transaction that a member has saved, before it was taken back. */
export interface SavedChange {
  readonly txId: number;
  readonly term: number;
  /** The line of the file. */
  readonly text: string;
}

/** Milliseconds between two looks at a condition. */
const pollMs = 50;

export function sleep({ nodes }: GroupWorld, delayMs: number): Promise<void> {
  return new Promise((resolve) => nodes.time.after(delayMs, world, resolve));
}

/** Resolves when a condition holds, or an attempt succeeds. */
export async function until(groupWorld: GroupWorld, condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) {
    await sleep(groupWorld, pollMs);
  }
}

export function noAnswer(code: ErrorCode, name: string): () => QuorateError {
  return () => new QuorateError(code, `${name} did not say what became of it`);
}

/** Where the followed member of a database runs. @throws QuorateError WRONG_ROLE */
export function upstreamOf(settings: DatabaseSettings | undefined): string {
  if (settings?.role !== 'replica' || settings.replication.upstream === undefined) {
    throw new QuorateError('WRONG_ROLE', 'this database follows no upstream');
  }
  return settings.replication.upstream.host;
}
