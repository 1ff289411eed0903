/**
 * The option `admin-password` takes effect only if it differs from that of the last start. Folders do not last with a bucket, so the hash of
 * that one is in the coordinator. A node that starts as a replica sets the password when it first is the primary of `systemdb`.
 */
import type { CoordinatorClient } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import type { Logger } from '../../../runtime/interface.ts';
import type { Security } from '../../clients/auth/security.ts';

const key = 'admin-password';

interface SharedAdminPasswordOptions {
  readonly password: string | undefined;
  readonly coordinator: CoordinatorClient;
  readonly security: Pick<Security, 'applySharedAdminPassword'>;
  readonly logger: Logger;
}

/** See the top of this file. */
export class SharedAdminPassword {
  readonly #options: SharedAdminPasswordOptions;
  readonly #hashAtStart: string | undefined;
  #applying: Promise<void> | undefined;

  private constructor(options: SharedAdminPasswordOptions, hashAtStart: string | undefined) {
    this.#options = options;
    this.#hashAtStart = hashAtStart;
  }

  /** @throws QuorateError COORDINATOR_UNAVAILABLE */
  static async read(options: SharedAdminPasswordOptions): Promise<SharedAdminPassword> {
    return new SharedAdminPassword(options, (await options.coordinator.get(key))?.value);
  }

  /** Call this whenever this node has become the primary of `systemdb`. Failures are logged. */
  applyOnce(): Promise<void> {
    this.#applying ??= this.#apply().catch((error: unknown) => {
      this.#applying = undefined;
      this.#options.logger.warn({ error: asQuorateError(error).message }, 'could not apply the admin password option');
    });
    return this.#applying;
  }

  async #apply(): Promise<void> {
    const { coordinator, security, password } = this.#options;
    // Otherwise a node that has started later has set its password.
    if ((await coordinator.get(key))?.value === this.#hashAtStart) {
      const value = await security.applySharedAdminPassword(password, this.#hashAtStart);
      if (value !== this.#hashAtStart) {
        await coordinator.commit([], [{ key, value }]);
      }
    }
  }
}
