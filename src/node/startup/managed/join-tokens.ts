/**
 * Join tokens, with which a new node proves that an administrator has allowed it to join the cluster. They are stored in the coordinator.
 */
import { createHash } from 'node:crypto';
import type { CoordinatorClient, CoordinatorEntry } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';

/** What an administrator gives to a node that joins. */
export interface JoinToken {
  /** SHA-256 of the certificate of the cluster's authority. */
  readonly caFingerprint: Buffer;
  readonly secret: Buffer;
}

const fingerprintBytes = 32;
const secretBytes = 16;

/** Maximum number of tokens that are valid at the same time. */
const maxTokens = 100;

const keyPrefix = 'join-tokens/';

const newTokenHint = 'Create another one: quorate cluster token';

export function joinTokenText({ caFingerprint, secret }: JoinToken): string {
  return Buffer.concat([caFingerprint, secret]).toString('base64url');
}

/** @throws QuorateError INVALID_ARGUMENT */
export function parseJoinToken(text: string): JoinToken {
  const bytes = Buffer.from(text, 'base64url');
  if (bytes.length !== fingerprintBytes + secretBytes || bytes.toString('base64url') !== text) {
    throw new QuorateError('INVALID_ARGUMENT', 'this is not a token for joining a cluster', {
      hint: 'Copy it completely. To create one: quorate cluster token',
    });
  }
  return { caFingerprint: bytes.subarray(0, fingerprintBytes), secret: bytes.subarray(fingerprintBytes) };
}

interface StoredToken {
  /** Milliseconds since 1970; absent for a token that is valid until it is revoked, for any number of nodes. */
  readonly expiresAtMs?: number | undefined;
}

/** The tokens of a cluster, as hashes in the coordinator, so that every node can check them. */
export class JoinTokens {
  readonly #coordinator: CoordinatorClient;
  readonly #runtime: Pick<Runtime, 'clock' | 'random'>;

  constructor(coordinator: CoordinatorClient, runtime: Pick<Runtime, 'clock' | 'random'>) {
    this.#coordinator = coordinator;
    this.#runtime = runtime;
  }

  /**
   * Returns the secret of a new token, which works once.
   * @param ttlMs 0 for one that works until it is revoked, any number of times
   * @throws QuorateError OVERLOADED, COORDINATOR_UNAVAILABLE
   */
  async create(ttlMs: number): Promise<Buffer> {
    const { clock, random } = this.#runtime;
    const storedTokens = await this.#list();
    const expired = storedTokens.filter((entry) => this.#hasExpired(entry));
    if (storedTokens.length - expired.length >= maxTokens) {
      throw new QuorateError('OVERLOADED', `limit of ${maxTokens} tokens for joining reached`, {
        hint: 'End those that nobody needs: quorate cluster revoke-tokens',
      });
    }
    await this.#delete(expired);
    const secret = Buffer.from(random.bytes(secretBytes));
    const stored: StoredToken = ttlMs === 0 ? {} : { expiresAtMs: clock.nowMs() + ttlMs };
    await this.#coordinator.commit([], [{ key: keyOf(secret), value: JSON.stringify(stored) }]);
    return secret;
  }

  /** Ends all tokens. Returns how many were valid. */
  async revokeAll(): Promise<number> {
    const storedTokens = await this.#list();
    await this.#delete(storedTokens);
    return storedTokens.filter((entry) => !this.#hasExpired(entry)).length;
  }

  /**
   * Redeems a token, and deletes it if it is for one use. Returns a function that restores it, in case the node cannot join after all.
   * @throws QuorateError UNAUTHENTICATED, COORDINATOR_UNAVAILABLE
   */
  async redeem(secret: Buffer): Promise<() => Promise<void>> {
    const entry = await this.#coordinator.get(keyOf(secret));
    if (entry === undefined) {
      throw new QuorateError('UNAUTHENTICATED', 'the token was used already or revoked, or is of another cluster', {
        hint: newTokenHint,
      });
    }
    if (this.#hasExpired(entry)) {
      throw new QuorateError('UNAUTHENTICATED', 'the token has expired', { hint: newTokenHint });
    }
    const { key, value, changedRevision } = entry;
    if (parseStoredToken(entry).expiresAtMs === undefined) {
      return async () => {};
    }
    // Deletes the key on condition that it is unchanged since it was read; `done` says whether that condition held.
    const { done } = await this.#coordinator.commit([{ key, changedRevision }], [{ key, value: undefined }]);
    if (!done) {
      throw new QuorateError('UNAUTHENTICATED', 'another node has just used this token', { hint: newTokenHint });
    }
    return async () => void (await this.#coordinator.commit([], [{ key, value }]));
  }

  async #list(): Promise<readonly CoordinatorEntry[]> {
    return (await this.#coordinator.list(keyPrefix)).entries;
  }

  async #delete(entries: readonly CoordinatorEntry[]): Promise<void> {
    if (entries.length > 0) {
      await this.#coordinator.commit(
        [],
        entries.map(({ key }) => ({ key, value: undefined })),
      );
    }
  }

  #hasExpired(entry: CoordinatorEntry): boolean {
    const { expiresAtMs } = parseStoredToken(entry);
    return expiresAtMs !== undefined && expiresAtMs <= this.#runtime.clock.nowMs();
  }
}

function parseStoredToken({ value }: CoordinatorEntry): StoredToken {
  return JSON.parse(value) as StoredToken;
}

function keyOf(secret: Buffer): string {
  return `${keyPrefix}${createHash('sha256').update(secret).digest('hex')}`;
}
