import { QuorateError } from '../../../errors/interface.ts';
import { hardFactor } from '../../../runtime/interface.ts';
import type { NodeLimits } from '../../basics/settings/node-options.ts';

/**
 * Requests up to this size in bytes, such as acknowledgements of replicas, are still accepted when large ones have reached the
 * limit.
 */
const maxSmallRequestBytes = 64 * 1024;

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
  readonly #bytesByUser = new Map<string, number>();

  constructor(limits: Pick<NodeLimits, 'maxUserRequestBytes'>) {
    this.#limits = limits;
  }

  /** Bytes in the unanswered requests of the user who has the most. */
  get largestUserBytes(): number {
    return [...this.#bytesByUser.values()].reduce((most, bytes) => Math.max(most, bytes), 0);
  }

  begin(user: string): ReceivedRequest {
    let received = 0;
    return {
      add: (bytes) => {
        this.#requireRoom(user, bytes, received + bytes <= maxSmallRequestBytes ? 'small' : 'large');
        received += bytes;
        this.#addBytes(user, bytes);
      },
      end: () => {
        this.#addBytes(user, -received);
        received = 0;
      },
    };
  }

  /** Counts a whole request. Returns the function to call when it no longer needs memory. @throws QuorateError OVERLOADED */
  reserve(user: string, bytes: number): () => void {
    const received = this.begin(user);
    received.add(bytes);
    return received.end;
  }

  #requireRoom(user: string, bytes: number, requestSize: 'small' | 'large'): void {
    const { maxUserRequestBytes: limitBytes } = this.#limits;
    if ((this.#bytesByUser.get(user) ?? 0) + bytes > limitBytes * (requestSize === 'small' ? hardFactor : 1)) {
      throw new QuorateError('OVERLOADED', `the unanswered requests of this user exceed ${limitBytes} bytes`, {
        hint: 'Send fewer large requests at once, or raise max-user-request-bytes.',
        details: { limitBytes },
      });
    }
  }

  #addBytes(user: string, deltaBytes: number): void {
    const bytes = (this.#bytesByUser.get(user) ?? 0) + deltaBytes;
    if (bytes === 0) {
      this.#bytesByUser.delete(user);
    } else {
      this.#bytesByUser.set(user, bytes);
    }
  }
}
