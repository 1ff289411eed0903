import { MessageChannel } from 'node:worker_threads';
import { type BlockingChannel, loadWriterHost, lockTimedOut } from '../../database/interface.ts';
import { type Clock, isFastPathOn } from '../../runtime/interface.ts';
import type { ProgramFunction } from '../../sqlite/interface.ts';
import type { BlockingHost } from '../blocking-host.ts';
import type { WriterPlace } from '../host-messages.ts';

/** How long to wait for the writer while others use it, in milliseconds. After that, the node writes for this thread. */
const patienceMs = 20;

/** How long the node then does so before this thread asks for the writer again, in milliseconds. */
const restMs = 1_000;

type Host = ReturnType<typeof loadWriterHost>;

/**
 * The writer of a database on this thread, which writes at the speed of SQLite, without messages. The node takes it back when others write
 * while this thread computes.
 */
export class OwnWriter {
  readonly #node: BlockingHost;
  readonly #database: string;
  readonly #clock: Clock;
  readonly #isPreferred = isFastPathOn('program-writer');
  #host: Host | undefined;
  #restsUntilMs = 0;

  constructor(node: BlockingHost, database: string, clock: Clock) {
    this.#node = node;
    this.#database = database;
    this.#clock = clock;
  }

  get isHere(): boolean {
    return this.#host?.activeWriter !== undefined;
  }

  /** Brings the writer here if it is free at once, which makes writes faster. Returns whether it is here. */
  tryFetch(): boolean {
    if (this.isHere) {
      return true;
    }
    const mayAsk = this.#isPreferred && this.#clock.monotonicMs() >= this.#restsUntilMs;
    return mayAsk && this.fetch(patienceMs) === 'here';
  }

  /** Brings the writer here, and waits for that while others use it. Only here can it call functions of the program. */
  fetch(timeoutMs: number): WriterPlace {
    const host = this.#started;
    if (this.isHere) {
      return 'here';
    }
    const place = this.#node.request('lend', { name: this.#database, limitMs: Math.max(timeoutMs, patienceMs) });
    host.receiveMessages();
    if (this.isHere) {
      return 'here';
    }
    this.#restsUntilMs = this.#clock.monotonicMs() + restMs;
    // The node may have taken the writer back already.
    return place === 'elsewhere' ? place : 'busy';
  }

  /** @param timeoutMs how long a request waits for the writer if the node has taken it back meanwhile */
  connect(functions: () => readonly ProgramFunction[], timeoutMs: () => number): BlockingChannel {
    const claim = () => {
      if (this.fetch(timeoutMs()) !== 'here') {
        throw lockTimedOut(timeoutMs());
      }
    };
    return this.#started.connect({ claimWriter: claim, functions });
  }

  get #started(): Host {
    this.#host ??= this.#start();
    return this.#host;
  }

  #start(): Host {
    const { port1, port2 } = new MessageChannel();
    const { signals } = this.#node;
    const host = loadWriterHost({ port: port1, signals }, { isOfProgram: true });
    const to = { port: port2, signals };
    this.#node.request('lend', { name: this.#database, to, limitMs: 0 }, [port2]);
    host.listen();
    // Listening alone must not keep the process alive.
    port1.unref();
    this.#node.meanwhile = () => host.receiveMessages();
    host.receiveMessages();
    return host;
  }
}
