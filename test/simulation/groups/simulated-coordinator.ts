import { checkCommit, checkKey } from '../../../src/cluster/coordinator.ts';
import type { Coordinator, MirrorListener, MirrorUpdate } from '../../../src/cluster/interface.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import type { SimulatedTime } from '../simulated-time.ts';
import type { Calls, Endpoint } from './calls.ts';
import type { CoordinatorEndpoint } from './coordinator-server.ts';

/** Milliseconds after which a call has failed. */
const callLimitMs = 2_000;
/** Milliseconds until a watch that was cut off is there again. */
const reconnectMs = 300;

/** The sender of the updates of mirrors. Its link to a node can be cut while calls still work. */
export const watchName = 'watch';

export interface SimulatedCoordinatorOptions {
  readonly server: CoordinatorEndpoint;
  readonly calls: Calls;
  readonly time: SimulatedTime;
  readonly node: Endpoint;
  /** What a listener of a watch has thrown. */
  readonly onError: (error: unknown) => void;
}

/** The coordinator as one life of one node reaches it. */
export class SimulatedCoordinator implements Coordinator {
  readonly #options: SimulatedCoordinatorOptions;
  readonly #server: CoordinatorEndpoint;
  readonly #node: Endpoint;
  #isClosed = false;

  constructor(options: SimulatedCoordinatorOptions) {
    this.#options = options;
    this.#server = options.server;
    const { name, process } = options.node;
    this.#node = { name, process };
  }

  async get(key: string) {
    checkKey(key);
    return await this.#call(() => this.#server.get(key));
  }

  list(prefix: string) {
    return this.#call(() => this.#server.list(prefix));
  }

  keys(prefix: string) {
    return this.#call(() => this.#server.keys(prefix));
  }

  async commit(...commit: Parameters<Coordinator['commit']>) {
    checkCommit(...commit);
    return await this.#call(() => this.#server.commit(...commit));
  }

  renew(...commit: Parameters<Coordinator['renew']>) {
    return this.commit(...commit);
  }

  /** One update is on its way at a time, so that updates arrive in order, and are outdated when they do. */
  mirror(prefix: string, listener: MirrorListener): Disposable {
    const { calls, time, onError } = this.#options;
    const { name, process } = this.#node;
    let isOver = false;
    let isWaiting = false;
    const deliver = (update: MirrorUpdate | undefined) => {
      isWaiting = false;
      try {
        if (update !== undefined && !isOver && !this.#isClosed) {
          listener.update(update);
        }
      } catch (error) {
        onError(error);
      }
      send();
    };
    const send = () => {
      if (isOver || isWaiting || this.#isClosed || process === undefined || !process.alive) {
        return;
      }
      const isCut = calls.isCut(this.#server.name, name) || calls.isCut(watchName, name);
      const isReachable = !this.#server.isDown && !isCut;
      const update = isReachable ? feed.take((key) => listener.wantsKey(key)) : undefined;
      if (update !== undefined || !isReachable) {
        isWaiting = true;
        time.after(isReachable ? calls.nextDelayMs() : reconnectMs, process, () => deliver(update));
      }
    };
    const feed = this.#server.subscribe(prefix, send);
    send();
    return {
      [Symbol.dispose]: () => {
        isOver = true;
        feed[Symbol.dispose]();
      },
    };
  }

  /** Nobody knows what became of a call that gets no answer. */
  #call<T>(run: () => T): Promise<T> {
    if (this.#isClosed) {
      return Promise.reject(new QuorateError('CANCELLED', 'the coordinator is closed'));
    }
    return this.#options.calls.make(
      {
        from: this.#node,
        to: this.#server,
        limitMs: callLimitMs,
        silence: () => new QuorateError('COORDINATOR_UNAVAILABLE', 'the coordinator does not answer'),
        isLossy: true,
      },
      () => (this.#server.isDown ? new Promise<never>(() => {}) : run()),
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    return Promise.resolve();
  }
}
