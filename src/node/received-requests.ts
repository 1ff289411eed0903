import { QuorateError } from '../errors/interface.ts';
import { hardFactor } from '../runtime/interface.ts';
import type { NodeLimits } from './node-options.ts';

/**
 * Requests up to this size in bytes, such as acknowledgements of replicas, are still accepted when large ones have reached the
 * limit.
 */
const smallBytes = 64 * 1024;

/** Accounts for the memory of one request. */
export interface ReceivedRequest {
  /** Counts more received bytes. @throws QuorateError OVERLOADED if the user would exceed the limit; these bytes are then not counted */
  add(bytes: number): void;
  /** Call this when the request no longer needs memory; may be repeated. */
  end(): void;
}

/** Limits the memory that a user can take with requests that are incomplete or wait for their answers. */
export class ReceivedRequests {
  readonly #limits: Pick<NodeLimits, 'maxUserRequestBytes'>;
  readonly #bytesOf = new Map<string, number>();

  constructor(limits: Pick<NodeLimits, 'maxUserRequestBytes'>) {
    this.#limits = limits;
  }

  /** Bytes of the user with the most. */
  get mostBytes(): number {
    return [...this.#bytesOf.values()].reduce((most, bytes) => Math.max(most, bytes), 0);
  }

  begin(user: string): ReceivedRequest {
    let received = 0;
    return {
      add: (bytes) => {
        this.#check(user, bytes, received + bytes <= smallBytes);
        received += bytes;
        this.#count(user, bytes);
      },
      end: () => {
        this.#count(user, -received);
        received = 0;
      },
    };
  }

  /** Counts a whole request. Returns the function to call when it no longer needs memory. @throws QuorateError OVERLOADED */
  hold(user: string, bytes: number): () => void {
    const received = this.begin(user);
    received.add(bytes);
    return received.end;
  }

  #check(user: string, bytes: number, isSmall: boolean): void {
    const { maxUserRequestBytes: limitBytes } = this.#limits;
    if ((this.#bytesOf.get(user) ?? 0) + bytes > limitBytes * (isSmall ? hardFactor : 1)) {
      throw new QuorateError('OVERLOADED', `the unanswered requests of this user exceed ${limitBytes} bytes`, {
        hint: 'Send fewer large requests at once, or raise max-user-request-bytes.',
        details: { limitBytes },
      });
    }
  }

  #count(user: string, change: number): void {
    const bytes = (this.#bytesOf.get(user) ?? 0) + change;
    if (bytes === 0) {
      this.#bytesOf.delete(user);
    } else {
      this.#bytesOf.set(user, bytes);
    }
  }
}
