import type { Decision } from '../../src/cluster/interface.ts';
import { retry } from './retry.ts';
import { anyClient, type Setup } from './setup.ts';
import type { RoleLoss } from './verdicts.ts';

/** Collects the elections that `quorate explain failover` shows. The logs of the nodes would not do, because they omit repeated lines. */
export class ElectionHistory {
  readonly #setup: Setup;
  readonly #groups = new Map<string, { readonly sinceMs: number; readonly byTerm: Map<number, Decision> }>();
  readonly #watched = new Set<string>();

  constructor(setup: Setup) {
    this.#setup = setup;
  }

  /** Counts the elections of a database from now on. */
  watch(database: string): void {
    this.#groups.set(database, { sinceMs: Date.now(), byTerm: new Map() });
    this.#watched.add(database);
  }

  /** Call this before a database is deleted. */
  async unwatch(database: string): Promise<void> {
    await this.#read(database);
    this.#watched.delete(database);
  }

  /** Call this between faults, because a group remembers only its last 20 attempts. */
  async collect(): Promise<void> {
    for (const database of this.#watched) {
      await this.#read(database);
    }
  }

  async #read(database: string): Promise<void> {
    const journal = await retry(`read the elections of ${database}`, async () =>
      this.#watched.has(database) ? await anyClient(this.#setup).groups.explain(this.#setup.storedName(database)) : [],
    );
    for (const decision of journal.map((entry) => JSON.parse(entry) as Decision)) {
      if (decision.refusal === undefined && decision.term !== undefined) {
        this.#groups.get(database)?.byTerm.set(decision.term, decision);
      }
    }
  }

  get losses(): (RoleLoss & { readonly decision: Decision })[] {
    return [...this.#groups].flatMap(([database, { sinceMs, byTerm }]) => {
      const won = [...byTerm.values()].filter(({ atMs }) => atMs > sinceMs).sort((a, b) => a.atMs - b.atMs);
      return won.map((decision, index) => ({
        database,
        nodeId: decision.previousLeader,
        sinceMs: won[index - 1]?.atMs ?? sinceMs,
        atMs: decision.atMs,
        // If the target of a move stops, another member wins an automatic election, which still has the reason for the move.
        isPlanned: decision.kind === 'switchover' || decision.reason !== undefined,
        decision,
      }));
    });
  }
}
