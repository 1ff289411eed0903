/** What the leases of a node and its companion (`companion.ts`) tell each other. Times are by the monotonic clock, which they share. */
import type { LeaseName } from './node-store.ts';

/** The state of a lease after each attempt to renew it. It also shows that the node's event loop runs. */
export interface LeaseNotice extends LeaseName {
  readonly incarnation: string;
  readonly atMs: number;
  /** Undefined between two epochs. */
  readonly epoch: number | undefined;
  /** When the last successful beat was sent, and its revision. */
  readonly renewedAtMs: number;
  readonly beatRevision: number;
}

/** A beat that the coordinator has answered. */
export interface AnsweredBeat {
  readonly epoch: number;
  readonly sentAtMs: number;
  /** The highest revision of a beat in this epoch that was known when this one was sent. */
  readonly lastRevision: number;
  /** Undefined if the epoch has ended. */
  readonly revision: number | undefined;
}

export interface CompanionBeat extends AnsweredBeat {
  readonly leaseMs: number;
}

/** The node's end of the link. Disposing of it ends the companion. */
export interface CompanionLink extends Disposable {
  /** The notice may be lost. */
  send(notice: LeaseNotice): void;
}

export type OpenCompanion = (onBeat: (beat: CompanionBeat) => void) => CompanionLink;
