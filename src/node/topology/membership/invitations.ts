/**
 * A voter without a copy has normally lost transactions and promises, and must not begin again with an empty one (I1, I5). An invitation
 * proves the exception: the database did not exist when this process accepted it, and no copy has opened here since. Invitations are kept
 * only in memory, so that neither a lost disk nor an old image of one can bring that proof back. See docs/internals/creation.md.
 */
import { BoundedCache } from '../../../runtime/interface.ts';

/** Only creations that fail leave their invitations behind. A node that has evicted one copies the database as a learner. */
const maxInvitations = 1_000;

/** The new databases in which this node has agreed to vote, until it has their copies. */
export class Invitations {
  /** The id of each database, by its name. */
  readonly #databaseIds = new BoundedCache<string, string>(maxInvitations);

  /** Returns false if another creation has asked for the name first. */
  add(name: string, databaseId: string): boolean {
    if (this.#databaseIds.has(name)) {
      return false;
    }
    this.#databaseIds.set(name, databaseId);
    return true;
  }

  /** The id of the database to which this node is invited under a name, if any. */
  databaseIdOf(name: string): string | undefined {
    return this.#databaseIds.get(name);
  }

  /** Call this before a copy can promise or acknowledge anything. */
  delete(name: string): void {
    this.#databaseIds.delete(name);
  }
}
