/**
 * Saves an upstream one heartbeat message per database when another node replicates many of them. A stream is "quiet" if its replica has
 * applied everything; the heartbeats of those travel together on AwaitChanges, the one notification stream between the two nodes.
 */
import type { QuietStream } from '../proto/interface.ts';
import { Schedule, type Timers } from '../runtime/interface.ts';

/** An export session whose replica accepts coalesced heartbeats. */
export interface CoalescedSession {
  /** Identifies the session in a coalesced heartbeat. The replica's node chooses it. */
  readonly number: number;
  /** The last transaction, if a heartbeat of the session would only repeat it; otherwise undefined. */
  txIdIfQuiet(): number | undefined;
  /** Sends a heartbeat on the session's own stream, if one is due. */
  sendHeartbeat(): void;
}

/** Identifies the AwaitChanges stream of another node. The user is part of it, so that nobody gets the positions of others. */
export interface HeartbeatReceiver {
  readonly user: string;
  readonly streamId: string;
}

/** Returns false if the stream takes no message now. */
type SendHeartbeats = (quiet: QuietStream[]) => boolean;

/**
 * Sends the heartbeats of all quiet streams to a node in one message, from one timer. Each entry has the position of its database, so it
 * is true even if it overtakes records on their own stream. Sessions send their own heartbeats while their receiver is not connected.
 */
export class CoalescedHeartbeats {
  readonly #schedule: Schedule;
  readonly #intervalMs: number;
  /** The sessions of each receiver, by `receiverKey`. */
  readonly #sessions = new Map<string, Set<CoalescedSession>>();
  readonly #receivers = new Map<string, SendHeartbeats>();

  constructor(timers: Timers, intervalMs: number) {
    this.#schedule = new Schedule(timers);
    this.#intervalMs = intervalMs;
  }

  /** Registers the stream of a node, and returns a function that removes it. It replaces an earlier stream with the same id. */
  registerReceiver(receiver: HeartbeatReceiver, send: SendHeartbeats): () => void {
    const key = receiverKey(receiver);
    this.#receivers.set(key, send);
    return () => {
      if (this.#receivers.get(key) === send) {
        this.#receivers.delete(key);
      }
    };
  }

  /** Takes over the heartbeats of a session until the returned function is called. */
  addSession(receiver: HeartbeatReceiver, session: CoalescedSession): () => void {
    const key = receiverKey(receiver);
    const sessions = this.#sessions.get(key) ?? new Set();
    this.#sessions.set(key, sessions.add(session));
    this.#schedule.every(this.#intervalMs, () => this.#sendHeartbeats());
    return () => {
      if (sessions.delete(session) && sessions.size === 0) {
        this.#sessions.delete(key);
      }
    };
  }

  /** Returns whether there are still sessions. */
  #sendHeartbeats(): boolean {
    for (const [key, sessions] of this.#sessions) {
      const quiet = [...sessions].flatMap((session) => {
        const txId = session.txIdIfQuiet();
        return txId === undefined ? [] : [{ number: session.number, txId }];
      });
      const isSent = quiet.length > 0 && this.#receivers.get(key)?.(quiet) === true;
      const coalescedNumbers = new Set(isSent ? quiet.map(({ number }) => number) : []);
      for (const session of sessions) {
        if (!coalescedNumbers.has(session.number)) {
          session.sendHeartbeat();
        }
      }
    }
    return this.#sessions.size > 0;
  }
}

function receiverKey({ user, streamId }: HeartbeatReceiver): string {
  return JSON.stringify([user, streamId]);
}
