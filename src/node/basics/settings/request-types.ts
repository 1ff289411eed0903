/**
 * Types that the public declarations of the library refer to. They have a file of their own, because next to code that uses a `Node` they
 * would pull all of its types into the package.
 */
import type { ChangeRequest } from '../../../changes/interface.ts';

/** A request for a change stream. */
export interface SubscriptionRequest extends ChangeRequest {
  /** Name of the consumer whose position is stored. Its stream continues there, unless `after` is given. */
  readonly consumer?: string | undefined;
}

/** How fresh a read must be; if absent, it shows the current state of this node. */
export type ReadConsistency =
  /** At most this far behind; at least one of the two limits is given. */
  | {
      readonly level: 'bounded';
      readonly maxLagMs?: number | undefined;
      readonly maxLagTransactions?: number | undefined;
    }
  /** Everything committed on any node before the read began. */
  | { readonly level: 'linearizable' };

/** How a process ends. */
export interface ProcessExit {
  readonly hasFailed: boolean;
  /** Whether code of the program runs afterwards that may need the primary. */
  readonly mayWriteLater: boolean;
}
