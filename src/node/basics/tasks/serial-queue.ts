import type { QuorateError } from '../../../errors/interface.ts';

/** Runs actions one at a time, in order, until it is ended. */
export class SerialQueue {
  #tail: Promise<unknown> = Promise.resolve();
  #endReason: QuorateError | undefined;

  /** @throws the error passed to `end` if the action has not started by then */
  run<T>(action: () => Promise<T>): Promise<T> {
    const result = this.#tail.then(() => {
      if (this.#endReason !== undefined) {
        throw this.#endReason;
      }
      return action();
    });
    this.#tail = result.catch(() => {});
    return result;
  }

  /** Rejects waiting and future actions. */
  end(reason: QuorateError): void {
    this.#endReason = reason;
  }
}
