import process from 'node:process';

/**
 * Runs an action after all other listeners of the event `exit`. It moves behind a new listener in the next turn of the event loop, and is
 * skipped if the process ends before that. A thread must have only one.
 */
export class LastExitListener implements Disposable {
  readonly #action: () => void;
  #move: NodeJS.Immediate | undefined;

  constructor(action: () => void) {
    this.#action = action;
    process.on('exit', this.#onExit);
    process.on('newListener', this.#onNewListener);
  }

  /** Whether no listener except this one follows another. */
  isNextAfter(other: unknown): boolean {
    return process.listeners('exit').findLast((listener) => listener !== this.#onExit) === other;
  }

  readonly #onExit = (): void => {
    if (process.listeners('exit').at(-1) === this.#onExit) {
      this.#action();
    }
  };

  readonly #onNewListener = (event: string | symbol, listener: unknown): void => {
    if (event === 'exit' && listener !== this.#onExit) {
      clearImmediate(this.#move);
      this.#move = setImmediate(() => process.off('exit', this.#onExit).on('exit', this.#onExit));
    }
  };

  [Symbol.dispose](): void {
    clearImmediate(this.#move);
    process.off('newListener', this.#onNewListener);
    process.off('exit', this.#onExit);
  }
}
