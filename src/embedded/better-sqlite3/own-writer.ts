import { MessageChannel, type MessagePort } from 'node:worker_threads';
import {
  type BlockingChannel,
  BlockingPort,
  loadWriterHost,
  lockTimedOut,
  ThreadSignals,
} from '../../database/interface.ts';
import { type Clock, isFastPathOn } from '../../runtime/interface.ts';
import type { ProgramFunction } from '../../sqlite/interface.ts';
import type { BlockingHost, BlockingNode } from '../blocking-host.ts';
import type { WriterPlace } from '../host-messages.ts';

/** How long to wait for the writer while others use it, in milliseconds. After that, the node writes for this thread. */
const patienceMs = 20;

/** How long the node then does so before this thread asks for the writer again, in milliseconds. */
const restMs = 1_000;

type Host = ReturnType<typeof loadWriterHost>;

/** Runs the writers that are on the program's thread, for all files. Its code is loaded at the first write. */
export class ProgramWriters {
  readonly #thread: BlockingHost;
  #host: Host | undefined;

  constructor(thread: BlockingHost) {
    this.#thread = thread;
  }

  /** The writer of the database in a folder, if it is here. */
  find(directory: string): ReturnType<Host['activeWriter']> {
    return this.#host?.activeWriter(directory);
  }

  /** Memory with which the node wakes this thread, whichever of its ports has a message. */
  get signals(): SharedArrayBuffer {
    return this.#thread.signals;
  }

  /** A channel to the node that lets the writers work while it blocks. The node must notify `signals` of its messages. */
  channelOn(port: MessagePort): BlockingChannel {
    return new BlockingPort(port, new ThreadSignals(this.signals), () => this.runPendingWork());
  }

  /** See `WriterHost.runPendingWork`. */
  runPendingWork(): number {
    return this.#host?.runPendingWork() ?? Infinity;
  }

  /** The first request for a writer also gives the node's thread a channel to this one. */
  start(node: BlockingNode, name: string): Host {
    if (this.#host !== undefined) {
      return this.#host;
    }
    const { port1, port2 } = new MessageChannel();
    const { signals } = this.#thread;
    const host = loadWriterHost({ port: port1, signals }, { isOfProgram: true });
    this.#host = host;
    host.listen();
    // Listening alone must not keep the process alive.
    port1.unref();
    this.#thread.meanwhile = () => host.runPendingWork();
    node.request('lend', { name, to: { port: port2, signals }, limitMs: 0 }, [port2]);
    host.receiveMessages();
    return host;
  }
}

interface OwnWriterOptions {
  readonly node: BlockingNode;
  /** The name and the folder of the database. */
  readonly name: string;
  readonly directory: string;
  readonly writers: ProgramWriters;
  readonly clock: Clock;
}

/**
 * The writer of a database on this thread, which writes at the speed of SQLite, without messages. The node takes it back when others write
 * while this thread computes.
 */
export class OwnWriter {
  readonly #options: OwnWriterOptions;
  readonly #isPreferred = isFastPathOn('program-writer');
  #restsUntilMs = 0;

  constructor(options: OwnWriterOptions) {
    this.#options = options;
  }

  /** False during a failover, so that writes go through the node, which waits for the next primary. */
  get isHere(): boolean {
    return this.#options.writers.find(this.#options.directory)?.core?.isLeading === true;
  }

  /** Handles the messages of the node without blocking, if the writer is here. */
  receiveAcknowledgements(): void {
    if (this.isHere) {
      this.#started.receiveMessages();
    }
  }

  /** Whether it is here, and in the middle of a statement. */
  get isBusy(): boolean {
    return this.#options.writers.find(this.#options.directory)?.core?.isBusy === true;
  }

  /** Brings the writer here if it is free at once, which makes writes faster. Returns whether it is here. */
  tryFetch(): boolean {
    if (this.isHere) {
      return true;
    }
    const mayAsk = this.#isPreferred && this.#options.clock.monotonicMs() >= this.#restsUntilMs;
    return mayAsk && this.fetch(patienceMs, { isRequired: false }) === 'here';
  }

  /** Brings the writer here, and waits for that while others use it. Only here can it call functions of the program. */
  fetch(timeoutMs: number, { isRequired = true } = {}): WriterPlace {
    const host = this.#started;
    if (this.isHere) {
      return 'here';
    }
    const { node, name } = this.#options;
    const place = node.request('lend', { name, limitMs: Math.max(timeoutMs, patienceMs), isRequired });
    host.receiveMessages();
    if (this.isHere) {
      return 'here';
    }
    this.#restsUntilMs = this.#options.clock.monotonicMs() + restMs;
    // The node may have taken the writer back already.
    return place === 'elsewhere' ? place : 'busy';
  }

  /** @param timeoutMs how long a request waits for the writer if the node has taken it back meanwhile */
  connect(functions: () => readonly ProgramFunction[], timeoutMs: () => number): BlockingChannel {
    const claim = () => {
      if (this.fetch(timeoutMs(), { isRequired: functions().length > 0 }) !== 'here') {
        throw lockTimedOut(timeoutMs());
      }
    };
    return this.#started.connect({ directory: this.#options.directory, claimWriter: claim, functions });
  }

  get #started(): Host {
    const { writers, node, name } = this.#options;
    return writers.start(node, name);
  }
}
