import { MessageChannel, type MessagePort } from 'node:worker_threads';
import {
  attachWriter,
  createPostNotifier,
  portChannel,
  ServedWriter,
  SharedPositions,
  type Writer,
} from '../../database/interface.ts';
import { isQuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { whenResolved } from '../../runtime/interface.ts';
import type { Attachment, HostCalls } from '../host-messages.ts';
import type { DatabaseEnd, OwnerSession } from './owner-session.ts';
import type { PositionsNews } from './process-messages.ts';
import { type FindWriter, SurvivingWriter } from './surviving-writer.ts';

interface Attached extends DatabaseEnd {
  readonly session: OwnerSession;
  readonly writer: Writer;
  /** When new transactions may begin. */
  readonly isCalm: Promise<void>;
}

type WriterRuntime = Pick<Runtime, 'clock' | 'random' | 'timers'>;

/** Head start of the transaction that was open when a process has ended, in milliseconds. Nobody else must write before it. */
const headStartMs = 100;

/** A database for one client in this process, whose node runs in another one. The client gets the same as from a node of its own. */
export class JoinedDatabase {
  readonly #name: string;
  readonly #session: () => Promise<OwnerSession>;
  readonly #runtime: WriterRuntime;
  readonly #positions = new SharedPositions();
  readonly #channel = new MessageChannel();
  #attached: Promise<Attached> | undefined;
  #stopListening: (() => void) | undefined;
  #isNew = true;
  #isClosed = false;

  /** @param session waits for a process that runs the node */
  private constructor(name: string, session: () => Promise<OwnerSession>, runtime: WriterRuntime) {
    this.#name = name;
    this.#session = session;
    this.#runtime = runtime;
  }

  static async attach(
    { name, signals }: HostCalls['attach']['request'],
    session: () => Promise<OwnerSession>,
    runtime: WriterRuntime,
  ): Promise<Attachment> {
    const database = new JoinedDatabase(name, session, runtime);
    const { directory, limits } = await database.#present();
    database.#isNew = false;
    const port = database.#serve(signals);
    return { name, directory, limits, port, positions: database.#positions.buffer, isJoined: true };
  }

  #serve(signals: SharedArrayBuffer | undefined): MessagePort {
    const { port1, port2 } = this.#channel;
    const find: FindWriter = async (continues) => {
      const { session, writer: present, isCalm } = await this.#present();
      if (!continues) {
        await isCalm;
      }
      return { writer: present, hasEnded: () => session.hasEnded };
    };
    const writer = new SurvivingWriter(() => find, this.#runtime);
    ServedWriter.serve(portChannel(port1, signals && createPostNotifier(signals)), () => writer);
    port1.on('close', () => void this.#close());
    return port2;
  }

  async #close(): Promise<void> {
    this.#isClosed = true;
    (await this.#attached?.catch(() => undefined))?.port.close();
    this.#stopListening?.();
  }

  /** Positions and changes of the schema must also arrive while this client writes nothing, so it does not wait for a write. */
  #present(): Promise<Attached> {
    if (this.#attached === undefined) {
      const attached = this.#attach();
      this.#attached = attached;
      attached.then(
        ({ session }) => {
          this.#stopListening = whenResolved(session.ended, () => this.#attachAgain());
        },
        (error: unknown) => {
          this.#attached = undefined;
          if (isQuorateError(error) && error.code === 'DATABASE_NOT_FOUND') {
            this.#channel.port1.close();
          }
        },
      );
    }
    return this.#attached;
  }

  #attachAgain(): void {
    this.#attached = undefined;
    if (!this.#isClosed) {
      this.#present().catch(() => {});
    }
  }

  async #attach(): Promise<Attached> {
    const session = await this.#session();
    const name = this.#name;
    const database = await session.attach(name, {
      onPositions: (news) => this.#note(news),
      onEnd: (isReplaced) => {
        this.#positions.set('replaced', Number(isReplaced));
        this.#channel.port1.close();
      },
    });
    const writer = attachWriter({ name, port: database.port, limits: database.limits });
    return {
      ...database,
      session,
      writer,
      isCalm: this.#isNew ? Promise.resolve() : this.#runtime.timers.sleep(headStartMs),
    };
  }

  #note({ content, applied, outdated = 0, partial = 0, turns: seqlockVersion, termStarts }: PositionsNews): void {
    this.#positions.mirrorSeqlockVersion(seqlockVersion);
    this.#positions.set('content', content);
    this.#positions.set('outdated', outdated);
    if (termStarts === undefined) {
      this.#positions.set('applied', applied);
    } else {
      this.#positions.publishOpened(applied, { termStarts: () => termStarts });
    }
    this.#positions.set('partial', partial);
  }
}
