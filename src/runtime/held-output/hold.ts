/** A condition for which network output waits. */
export interface Hold {
  /** After an error, the output must not be sent. Holds leave the state `held` in the order in which they were taken. */
  readonly state: 'held' | 'released' | Error;
  /** Each of these is called once when the state has changed, and must not throw. */
  readonly listeners: Set<() => void>;
}

/** Returns what output of this moment must wait for, or undefined if it may leave. */
export type TakeHold = () => Hold | undefined;

/**
 * For output that cannot be held: blocks until output may leave, and keeps it so until the result is disposed of.
 * @throws Error if it may not leave
 */
export type SuspendGate = () => Disposable;
