import process from 'node:process';

type ExitAction = (code: number) => void;

/** Runs any number of actions from one listener of the event `exit`, because Node.js warns of a leak when an event has more than ten. */
export class SharedExitListener {
  readonly #register: 'addListener' | 'prependListener';
  readonly #actions = new Set<ExitAction>();

  /** @param position where the listener moves, among those of the process, whenever an action is added */
  constructor(position: 'first' | 'last') {
    this.#register = position === 'first' ? 'prependListener' : 'addListener';
  }

  /** Adds an action. Disposing of the result removes it, even during an earlier listener of the same event. */
  add(action: ExitAction): Disposable {
    this.#actions.add(action);
    process.off('exit', this.#onExit);
    process[this.#register]('exit', this.#onExit);
    return { [Symbol.dispose]: () => this.#remove(action) };
  }

  #remove(action: ExitAction): void {
    this.#actions.delete(action);
    if (this.#actions.size === 0) {
      process.off('exit', this.#onExit);
    }
  }

  readonly #onExit = (code: number): void => {
    for (const action of this.#actions) {
      action(code);
    }
  };
}
