import { isDeepStrictEqual } from 'node:util';
import type { AckSettings, AckStatus, AwaitedAcks, ConnectedReplicas } from '../types.ts';
import type { AckUpdate } from '../writer/writer-messages.ts';
import { type AckGoal, type AckState, type AckTarget, defaultAckSettings, noAckGoal, txIdReachedBy } from './acks.ts';

/** Acknowledgement status of a database. */
export interface AckReport {
  readonly status: AckStatus;
  /** Number of times it has degraded since it was opened. */
  readonly degradations: number;
  /** The counted replicas that are connected; undefined until the first report. */
  readonly connected: ConnectedReplicas | undefined;
}

/**
 * Runs on the node's thread, and passes acknowledgements from replicas to the writer's thread, and the writer's status back. It wakes the
 * writer only for acknowledgements that it waits for. The *counted* replicas are those whose acknowledgements count toward a commit.
 */
export class AckRelay {
  readonly #notifyWriter: (update: AckUpdate) => void;
  #connected: ConnectedReplicas | undefined;
  #state: AckState = { durable: [], applied: [] };
  #reportedState: AckState = this.#state;
  #ackTarget: AckTarget = { durable: noAckGoal, applied: noAckGoal };
  /** `reached`: enough replicas acknowledge. `waiting`: a transaction waits for them. `degraded`: writes no longer wait. */
  #status: AckStatus = 'reached';
  #degradations = 0;

  /** @param notifyWriter may lose a message: the writer repeats its target periodically */
  constructor(notifyWriter: (update: AckUpdate) => void) {
    this.#notifyWriter = notifyWriter;
  }

  /** Updates which of the counted replicas are connected. */
  setConnectedReplicas(replicas: ConnectedReplicas): void {
    if (!isDeepStrictEqual(replicas, this.#connected)) {
      this.#connected = replicas;
      this.#notifyWriter({ connected: replicas });
    }
  }

  acknowledge(state: AckState): void {
    this.#state = state;
    this.#notifyWriterIfNeeded();
  }

  /** Resets the state when the writer changes its role: all positions must be reported again. */
  reset(): void {
    this.#state = { durable: [], applied: [] };
    this.#reportedState = this.#state;
    this.#connected = undefined;
  }

  /** Sets the acknowledgements that the writer waits for. */
  setAckTarget(ackTarget: AckTarget): void {
    // A writer that repeats its target has waited for a while, and needs to know whether the replicas make progress.
    const hasNews = this.#state !== this.#reportedState && isDeepStrictEqual(ackTarget, this.#ackTarget);
    this.#ackTarget = ackTarget;
    this.#notifyWriterIfNeeded({ hasNews });
  }

  #notifyWriterIfNeeded({ hasNews = false } = {}): void {
    const { durable, applied } = this.#ackTarget;
    const isDurable = isReached(durable, this.#state.durable);
    const isApplied = isReached(applied, this.#state.applied);
    if (
      hasNews ||
      isDurable ||
      isApplied ||
      this.#status === 'degraded' ||
      hasRegressed(this.#state.durable, this.#reportedState.durable)
    ) {
      this.#ackTarget = {
        ...this.#ackTarget,
        durable: isDurable ? noAckGoal : durable,
        applied: isApplied ? noAckGoal : applied,
      };
      this.#reportedState = this.#state;
      this.#notifyWriter(this.#state);
    }
  }

  /** The last transaction whose upload the writer has waited for; 0 if none. */
  get awaitedUploadTxId(): number {
    return this.#ackTarget.uploadTxId ?? 0;
  }

  /** Call this when the bucket has more records. The writer reads how many from the shared positions. */
  onUploaded(): void {
    this.#reportedState = this.#state;
    this.#notifyWriter(this.#state);
  }

  /** What clients are waiting for, if anything. */
  get awaitedAcks(): AwaitedAcks | undefined {
    const durable = this.#ackTarget.durable.count > 0;
    const applied = this.#ackTarget.applied.count > 0;
    return durable || applied ? { durable, applied } : undefined;
  }

  /** How many replicas must have the awaited records on disk; 0 if no client waits for that. */
  get awaitedCount(): number {
    return this.#ackTarget.durable.count;
  }

  /**
   * Whether transactions currently wait for replicas under these settings: the level needs some, and the database has not degraded to
   * `async`.
   */
  requiresAcks(settings: AckSettings = defaultAckSettings): boolean {
    return settings.level.kind !== 'async' && settings.level.kind !== 'bucket' && this.#status !== 'degraded';
  }

  setStatus(status: AckStatus): void {
    this.#status = status;
    this.#degradations += status === 'degraded' ? 1 : 0;
  }

  get report(): AckReport {
    return { status: this.#status, degradations: this.#degradations, connected: this.#connected };
  }
}

function isReached({ count, txId }: AckGoal, positions: readonly number[]): boolean {
  return count > 0 && txIdReachedBy(positions, count) >= txId;
}

/** Whether a position is lower than reported: a replica has a new disk, or other replicas count now. */
function hasRegressed(positions: readonly number[], reported: readonly number[]): boolean {
  return reported.some((position, i) => (positions[i] ?? 0) < position);
}
