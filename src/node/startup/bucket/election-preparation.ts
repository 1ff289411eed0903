/**
 * Reads the ends of backups before their elections. A candidate must read every unmerged upload of its database, which for hundreds of
 * databases is most of a failover. What a node has read while the last primary's lease still lasts, its election need not read again.
 */
import { mapConcurrently } from '../../../runtime/interface.ts';
import type { BucketContext } from './bucket-context.ts';
import type { PrimaryContact } from './primary-contact.ts';

/** Number of databases that a node prepares for a handover, during which the primary waits. */
export const maxPreparedDatabases = 20;

/** Number of databases that are prepared at a time after a failure. The first elections wait behind the requests of these. */
const maxConcurrentReadings = 8;

/** Call this when another node is about to hand over. Never fails. */
export async function prepareTakeOver(context: BucketContext): Promise<void> {
  const followed = [...context.memberships].filter(([, { primary, isIdle }]) => primary?.isSelf === false && !isIdle);
  const names = followed.slice(0, maxPreparedDatabases).map(([name]) => name);
  await Promise.all(names.map((name) => readAhead(context, name)));
}

/** Prepares the elections of open databases whose primary may have failed. */
export class FailoverPreparation {
  readonly #context: BucketContext;
  readonly #contact: Pick<PrimaryContact, 'isSuspected'>;
  readonly #waiting = new Set<string>();
  #isRunning = false;

  constructor(context: BucketContext, contact: Pick<PrimaryContact, 'isSuspected'>) {
    this.#context = context;
    this.#contact = contact;
  }

  /** Call this with the databases whose primary has just become suspected. */
  add(names: readonly string[]): void {
    for (const name of names) {
      this.#waiting.add(name);
    }
    if (!this.#isRunning && this.#waiting.size > 0) {
      void this.#run();
    }
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#waiting.size > 0) {
      const names = this.#recentlyUsedFirst([...this.#waiting]);
      this.#waiting.clear();
      await mapConcurrently(names, maxConcurrentReadings, async (name) => {
        // Otherwise the primary is back, or the election has begun and reads the backup itself.
        if (this.#contact.isSuspected(name)) {
          await readAhead(this.#context, name);
        }
      });
    }
    this.#isRunning = false;
  }

  /** The elections run in this order, too. */
  #recentlyUsedFirst(names: readonly string[]): string[] {
    const { databases } = this.#context;
    const uses = names.map((name) => ({ name, unusedMs: databases.find(name)?.unusedMs ?? 0 }));
    return uses.sort((one, other) => one.unusedMs - other.unusedMs).map(({ name }) => name);
  }
}

/** Errors are ignored, because the election reads the backup again and reports them. */
async function readAhead({ memberships, databases }: BucketContext, name: string): Promise<void> {
  const config = memberships.get(name)?.config;
  const bucket = databases.find(name)?.backup.bucket;
  if (config !== undefined && bucket !== undefined) {
    await bucket.readAhead(name, config.databaseId).catch(() => {});
  }
}
