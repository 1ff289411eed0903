/** The client with which a multi-primary member pushes its transactions to the hub. */
import { isDeepStrictEqual } from 'node:util';
import type { Database, Upstream } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';
import type { MergedTransaction } from '../../../sqlite/interface.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';
import { type MemberPush, mergeIntoHub } from './merge-into.ts';

type Connection = Awaited<ReturnType<UpstreamClients['connect']>>;

/** Age in milliseconds after which the hub's clock is sampled again before records are sent, because clocks drift and can be set. */
const maxClockSampleAgeMs = 60_000;

/** When the last answer of the hub was sent and received, in milliseconds. */
interface ClockSample {
  /** On the clock of the hub; 0 if a node of an earlier version has answered. */
  readonly sentAtMs: number;
  /** On the monotonic clock of this node. */
  readonly receivedAtMs: number;
}

/** Rewords DISK_FULL from the hub, which the user of a member would otherwise read as a problem of the member's own disk. */
export function attributeToHub(error: unknown): unknown {
  return isQuorateError(error) && error.code === 'DISK_FULL'
    ? new QuorateError(error.code, `the disk of the hub is full: ${error.message}`, {
        cause: error,
        hint: 'Free some space on the server of the hub. Members keep their writes until the hub has merged them.',
      })
    : error;
}

/**
 * A persistent connection from a member to its hub, which uses the address and credentials of the hub's replica on this node. Each push
 * also carries a bound on the offset between both clocks, so that the hub can correct the times of the member's writes.
 */
export class HubConnection implements Disposable {
  readonly #upstreams: Pick<UpstreamClients, 'connect'>;
  readonly #clock: Clock;
  #cachedConnection: { readonly connection: Connection; readonly upstream: Upstream | undefined } | undefined;
  #clockSample: ClockSample | undefined;

  constructor(upstreams: Pick<UpstreamClients, 'connect'>, clock: Clock) {
    this.#upstreams = upstreams;
    this.#clock = clock;
  }

  /**
   * Sends records to the hub, and returns the last transaction of the member that the hub has merged.
   * @throws QuorateError UNAVAILABLE, PERMISSION_DENIED …
   */
  async push(hub: Database, pushed: MemberPush, signal: AbortSignal): Promise<MergedTransaction> {
    if (hub.settings.role === 'primary') {
      // The local replica was promoted to replace a lost hub, so the records are merged on this node.
      return await mergeIntoHub(hub, pushed);
    }
    try {
      return await this.#pushOnce(hub, pushed, signal);
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'UNAUTHENTICATED') {
        throw error;
      }
      // The token may have expired. The failed attempt has discarded it, so this one logs in again.
      return await this.#pushOnce(hub, pushed, signal);
    }
  }

  async #pushOnce(hub: Database, pushed: MemberPush, signal: AbortSignal): Promise<MergedTransaction> {
    const connection = await this.#connect(hub);
    try {
      const ageMs = this.#clock.monotonicMs() - (this.#clockSample?.receivedAtMs ?? Number.NEGATIVE_INFINITY);
      if (pushed.records.length > 0 && ageMs > maxClockSampleAgeMs) {
        await this.#sendPush(connection, { ...pushed, records: new Uint8Array(), seen: [] }, signal);
      }
      return await this.#sendPush(connection, pushed, signal);
    } catch (error) {
      this[Symbol.dispose]();
      if (isQuorateError(error) && error.code === 'UNAUTHENTICATED') {
        connection.tokenRefused();
      }
      throw attributeToHub(error);
    }
  }

  async #sendPush(
    { client, database }: Connection,
    pushed: MemberPush,
    signal: AbortSignal,
  ): Promise<MergedTransaction> {
    const { databaseId, merged, records, seen = [], isDiverged } = pushed;
    const sentAtMs = Math.floor(this.#clock.nowMs());
    const start = {
      database,
      databaseId: Buffer.from(databaseId),
      mergedTxId: merged.txId,
      mergedTerm: merged.term,
      mergedFingerprint: merged.fingerprint,
      // The scope limits what a member may write. Only the server of a publication sets it, when it passes a push on to the hub.
      scope: '',
      seen: [...seen],
      sentAtMs,
      minClockOffsetMs: this.#minOffsetMs(sentAtMs),
      isDiverged,
    };
    const response = await client.multi.push(start, records, signal);
    this.#clockSample = { sentAtMs: response.sentAtMs, receivedAtMs: this.#clock.monotonicMs() };
    return { txId: response.mergedTxId, term: response.mergedTerm, fingerprint: response.mergedFingerprint };
  }

  /**
   * A lower bound on the hub's clock minus the local one. At least as much time has passed since the hub sent its last answer as since that
   * answer arrived here.
   */
  #minOffsetMs(nowMs: number): number | undefined {
    const { sentAtMs = 0, receivedAtMs = 0 } = this.#clockSample ?? {};
    return sentAtMs === 0 ? undefined : Math.floor(sentAtMs + this.#clock.monotonicMs() - receivedAtMs - nowMs);
  }

  /** Reuses the connection until the replica follows another address. */
  async #connect(hub: Database): Promise<Connection> {
    const { upstream } = hub.settings.replication;
    if (this.#cachedConnection === undefined || !isDeepStrictEqual(upstream, this.#cachedConnection.upstream)) {
      this[Symbol.dispose]();
      this.#cachedConnection = { connection: await this.#upstreams.connect(hub), upstream };
    }
    return this.#cachedConnection.connection;
  }

  [Symbol.dispose](): void {
    this.#cachedConnection?.connection.client[Symbol.dispose]();
    this.#cachedConnection = undefined;
    this.#clockSample = undefined;
  }
}
