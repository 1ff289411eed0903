import { ServedWriter, type WriterPort } from '../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { RoleEvent } from '../../node/interface.ts';
import type { TermStart } from '../../position/interface.ts';
import { holdsInTime, type ProcessLink, type Runtime, Schedule, whenResolved } from '../../runtime/interface.ts';
import type { HostCall, HostCalls, HostReady } from '../host-messages.ts';
import type { NodeHost, SharedDatabase } from '../node-host.ts';
import { type FromOwner, type OwnedDatabase, otherNodeVersion, type ToOwner } from './process-messages.ts';
import { type RestrictedUser, withPermittedPaths } from './requested-paths.ts';

/** How often a process learns that its writes are still at work, in milliseconds. */
const busyMs = 250;

/** How long others wait for the answers to their last writes when this process ends the node, in milliseconds. */
const lastAnswersMs = 300;

/** How often it is checked whether these are sent, in milliseconds. */
const drainTickMs = 5;

/** How long a process may not know of the writes of others, in milliseconds. Its reads see them at once. */
const collectMs = 5;

/** Longest time between two looks at the positions of a database that does not change, in milliseconds. */
const idleMs = 60_000;

export interface OpenedNode {
  readonly host: NodeHost;
  readonly ready: HostReady;
}

/** The end of the process that runs the node, for one other process that uses it. */
export class ServedProcess {
  readonly #link: ProcessLink;
  readonly #user: RestrictedUser | undefined;
  readonly #version: string;
  readonly #opened: Promise<OpenedNode>;
  readonly #runtime: ServedOptions['runtime'];
  readonly #databases = new Map<number, ServedDatabase>();
  /** Change streams, which end with the process. */
  readonly #streams = new Set<number>();
  /** Whether requests are ignored, so that the next process gets them. */
  #isEnding = false;
  /** Whether the connection is closed. */
  #hasEnded = false;

  private constructor({ link, user, version, opened, runtime }: ServedOptions) {
    this.#link = link;
    this.#user = user;
    this.#version = version;
    this.#opened = opened;
    this.#runtime = runtime;
    link.onMessage(
      (message) => this.#receive(message as ToOwner),
      () => {
        this.#send(['refused', otherNodeVersion().serialize()]);
        link.close();
      },
    );
    link.onClose(() => void this.#end());
  }

  static serve(options: ServedOptions): ServedProcess {
    return new ServedProcess(options);
  }

  /** Answers the writes that were begun, and ends the connection. */
  async close(): Promise<void> {
    this.#isEnding = true;
    const isDone = () => [...this.#databases.values()].every((database) => !database.isWaiting);
    await holdsInTime(this.#runtime, { limitMs: lastAnswersMs, tickMs: drainTickMs }, isDone);
    this.#link.close();
  }

  tellRole(event: RoleEvent): void {
    this.#send(['role', event]);
  }

  #receive(message: ToOwner): void {
    if (this.#isEnding) {
      return;
    }
    switch (message[0]) {
      case 'hello':
        return void this.#welcome(message[1]);
      case 'call':
        return void this.#answer(message[1], message[2], message[3]);
      case 'write':
        return this.#databases.get(message[1])?.take(message[2]);
      case 'detach':
        return this.#detach(message[1]);
    }
  }

  #send(message: FromOwner): void {
    this.#link.send(message);
  }

  async #welcome(version: string): Promise<void> {
    try {
      if (version !== this.#version) {
        throw new QuorateError(
          'DATABASE_LOCKED',
          `a process with version ${this.#version} of Quorate has the folder open, and this one has version ${version}`,
          { hint: 'Stop all processes that use the folder, and start them with one version.' },
        );
      }
      const { ready } = await this.#opened;
      this.#send(['ready', { ...ready, generatedPassword: undefined }]);
    } catch (error) {
      this.#send(['refused', asQuorateError(error).serialize()]);
    }
  }

  async #answer<K extends HostCall>(id: number, call: K, request: unknown): Promise<void> {
    try {
      const { host } = await this.#opened;
      if (call === 'attach') {
        const { name } = request as HostCalls['attach']['request'];
        const shared = await host.share(name);
        return this.#hasEnded ? shared.release() : this.#send(['answer', id, this.#attach(id, shared)]);
      }
      const permitted = this.#user === undefined ? request : withPermittedPaths(this.#user, call, request);
      const answer = await host.handle(call, permitted as HostCalls[K]['request']);
      if (call === 'openChanges') {
        this.#streams.add(answer as number);
      }
      this.#send(['answer', id, answer]);
    } catch (error) {
      this.#send(['error', id, asQuorateError(error).serialize()]);
    }
  }

  #attach(id: number, shared: SharedDatabase): OwnedDatabase {
    const { directory, limits, ended } = shared;
    const send = (kind: 'positions' | 'replies', content: unknown) => this.#send([kind, id, content] as FromOwner);
    const stopListening = whenResolved(ended, () => this.#send(['ended', id, shared.positions.get('replaced') === 1]));
    const release = () => {
      stopListening();
      shared.release();
    };
    this.#databases.set(id, new ServedDatabase({ shared: { ...shared, release }, runtime: this.#runtime, send }));
    return { directory, limits };
  }

  #detach(id: number): void {
    this.#databases.get(id)?.close();
    this.#databases.delete(id);
  }

  async #end(): Promise<void> {
    this.#hasEnded = true;
    for (const id of [...this.#databases.keys()]) {
      this.#detach(id);
    }
    if (this.#streams.size > 0) {
      const { host } = await this.#opened;
      for (const stream of this.#streams) {
        host.handle('closeChanges', { stream, processed: undefined }).catch(() => {});
      }
    }
  }
}

export interface ServedOptions {
  readonly link: ProcessLink;
  readonly user: RestrictedUser | undefined;
  /** Version of this package: others may have different messages. */
  readonly version: string;
  readonly opened: Promise<OpenedNode>;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
}

interface ServedDatabaseOptions {
  readonly shared: SharedDatabase;
  readonly runtime: ServedOptions['runtime'];
  readonly send: (kind: 'positions' | 'replies', content: unknown) => void;
}

/** A database for clients in another process. When that ends, its open transactions are rolled back. */
class ServedDatabase implements WriterPort {
  readonly #shared: SharedDatabase;
  readonly #schedule: Schedule;
  readonly #send: ServedDatabaseOptions['send'];
  #listener: (message: unknown) => void = () => {};
  #onClose: () => void = () => {};
  #waiting = 0;
  #sent = { content: -1, applied: -1, outdated: 0, isBusy: false };
  #sentTerms: readonly TermStart[] | undefined;

  constructor({ shared, runtime, send }: ServedDatabaseOptions) {
    this.#shared = shared;
    this.#schedule = new Schedule(runtime.timers);
    this.#send = send;
    ServedWriter.serve(this, shared.writer);
    void this.#watch();
  }

  /** Whether a client waits for an answer. */
  get isWaiting(): boolean {
    return this.#waiting > 0;
  }

  take(requests: readonly unknown[]): void {
    this.#waiting += requests.length;
    this.#schedule.every(busyMs, () => {
      this.#sendPositions();
      return this.#waiting > 0;
    });
    this.#listener(requests);
  }

  post(replies: unknown): void {
    this.#waiting -= (replies as readonly unknown[]).length;
    this.#sendPositions();
    this.#send('replies', replies);
  }

  onMessage(listener: (message: unknown) => void): void {
    this.#listener = listener;
  }

  onClose(listener: () => void): void {
    this.#onClose = listener;
  }

  close(): void {
    this.#schedule[Symbol.dispose]();
    this.#onClose();
    this.#shared.release();
  }

  async #watch(): Promise<void> {
    while (!this.#schedule.hasEnded) {
      this.#sendPositions();
      await this.#shared.positions.waitWhileAt(this.#sent.applied, this.#sent.outdated === 1 ? busyMs : idleMs);
      // A process that writes gets them with its answer. Waking it for each write of others would slow all down.
      await this.#schedule.pause(collectMs);
    }
  }

  #sendPositions(): void {
    const { positions } = this.#shared;
    const content = positions.get('content');
    const applied = positions.get('applied');
    // While the gate is suspended, only a provisional snapshot can put uncommitted transactions into the file.
    const outdated = positions.visibleTxId < applied ? 1 : positions.get('outdated');
    const { seqlockVersion } = positions;
    const { termStarts } = positions.history;
    const isBusy = seqlockVersion % 2 === 1;
    const hasNewTerms = termStarts !== this.#sentTerms;
    const sent = this.#sent;
    const hasMoved = content !== sent.content || applied !== sent.applied;
    if (hasNewTerms || hasMoved || outdated !== sent.outdated || isBusy !== sent.isBusy) {
      this.#sent = { content, applied, outdated, isBusy };
      this.#sentTerms = termStarts;
      this.#send('positions', {
        content,
        applied,
        outdated,
        partial: positions.get('partial'),
        turns: seqlockVersion,
        termStarts: hasNewTerms ? termStarts : undefined,
      });
    }
  }
}
