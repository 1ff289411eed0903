/** Reports the results of elections in groups, and changes of their primaries. */
import type { Decision, GroupStore, KnownPrimary } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { electionEvent } from '../../basics/history/election-event.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import type { RoleEvent } from '../../basics/settings/node-options.ts';
import type { RoleHooks } from './role-hooks.ts';

/** The role of this node in a group. */
export function roleEvent(database: string, primary: KnownPrimary | undefined): RoleEvent {
  const { member, term = 0, isSelf = false } = primary ?? {};
  const role = primary === undefined ? 'none' : isSelf ? 'primary' : 'replica';
  return { database, role, term, primary: member?.name ?? '' };
}

interface GroupEventsOptions {
  readonly runtime: Runtime;
  readonly hooks: RoleHooks;
  readonly history: Pick<NodeHistory, 'record'>;
  /** Called when this node has become primary. */
  readonly onPrimary: (database: string) => void;
}

/** Reports elections and new primaries: to the log, to the user's hooks, and to the journal of the group. */
export class GroupEvents {
  readonly #options: GroupEventsOptions;
  /** The last role of this node, and the last primary, by database. */
  readonly #lastReported = new Map<string, string>();

  constructor(options: GroupEventsOptions) {
    this.#options = options;
  }

  /** Call this when a different primary, or none, is known. */
  onPrimaryChanged(database: string, known: KnownPrimary | undefined): void {
    const { hooks, runtime } = this.#options;
    const event = roleEvent(database, known);
    const { role, term, primary } = event;
    // Report only real changes: when an idle database reopens, the same member is usually primary again.
    if (this.#lastReported.get(database) !== `${role} ${primary}`) {
      this.#lastReported.set(database, `${role} ${primary}`);
      runtime.logger.info({ database, role, term, primary }, 'the primary of a group changed');
      hooks.notify(event);
    }
    if (role === 'primary') {
      this.#options.onPrimary(database);
    }
  }

  /** Call this when an election with this node as the candidate has ended, won or not. */
  onElectionDecided(store: GroupStore, decision: Decision): void {
    const { logger } = this.#options.runtime;
    const { database, kind, term, refusal, timings } = decision;
    if (refusal === undefined) {
      logger.warn({ database, kind, term, timings }, 'this node has become primary');
    } else {
      logger.info({ database, kind, rule: refusal.rule }, `this node did not become primary: ${refusal.message}`);
    }
    const event = electionEvent(decision);
    if (event) {
      this.#options.history.record(event);
    }
    store.recordDecision(decision).catch((error: unknown) => {
      logger.warn({ database, error: asQuorateError(error).message }, 'could not record the election');
    });
  }

  /** Call this when this node has left a group. */
  forget(database: string): void {
    this.#lastReported.delete(database);
  }
}
