import type { JetStreamClient, JetStreamManager } from '@nats-io/jetstream';
import type { ConnectionOptions, NatsConnection } from '@nats-io/transport-node';
import { QuorateError } from '../../errors/interface.ts';
import type { Message, Sink } from './sink.ts';

/** Milliseconds until the server must have stored a message. */
const timeoutMs = 15_000;

export interface NatsTarget {
  readonly url: string;
  /** Name of the stream. It is created if there is none. */
  readonly stream: string;
  readonly subject: string;
  /** Content of a `.creds` file, or `USER:PASSWORD`, or a token. */
  readonly credentials?: string | undefined;
}

/** Publishes messages to a stream of NATS JetStream, which drops those that it already has. */
export class NatsSink implements Sink {
  readonly #connection: NatsConnection;
  readonly #manager: JetStreamManager;
  readonly #jetstream: JetStreamClient;
  readonly #target: NatsTarget;
  /** Undefined if the server must be asked, because an operator may have added replicas. */
  #hasReplicas: boolean | undefined;

  private constructor(connection: NatsConnection, manager: JetStreamManager, target: NatsTarget) {
    this.#connection = connection;
    this.#manager = manager;
    this.#jetstream = manager.jetstream();
    this.#target = target;
  }

  /** @throws QuorateError UNAVAILABLE if the server or its stream cannot be used */
  static async open(target: NatsTarget): Promise<NatsSink> {
    const nats = await import('@nats-io/transport-node');
    const js = await import('@nats-io/jetstream');
    const { url, stream, subject, credentials } = target;
    let connection: NatsConnection | undefined;
    try {
      connection = await nats.connect({
        servers: url,
        name: 'quorate changes',
        maxReconnectAttempts: -1,
        ...(credentials !== undefined && loginOf(credentials, nats.credsAuthenticator)),
      });
      const manager = await js.jetstreamManager(connection);
      const { streams } = manager;
      await streams.info(stream).catch(async (error: unknown) => {
        if (!(error instanceof js.JetStreamApiError && error.code === js.JetStreamApiCodes.StreamNotFound)) {
          throw error;
        }
        await streams.add({ name: stream, subjects: [subject] });
      });
      return new NatsSink(connection, manager, target);
    } catch (error) {
      await connection?.close();
      throw natsError(error, target);
    }
  }

  async send(messages: readonly Message[]): Promise<void> {
    try {
      for (let stored = 0; stored < messages.length;) {
        this.#hasReplicas ??= (await this.#manager.streams.info(this.#target.stream)).config.num_replicas > 1;
        // A stream with replicas notes the id of a message before it checks the predecessor, and after a refusal takes the message for a
        // duplicate until its window ends. So it gets one message at a time, which needs no such check.
        stored += await this.#publish(messages.slice(stored, this.#hasReplicas ? stored + 1 : undefined));
      }
    } catch (error) {
      this.#hasReplicas = undefined;
      throw natsError(error, this.#target);
    }
  }

  /**
   * Sends all messages at once. The server accepts each except the first only directly after the one before it, so that the order
   * is kept if one of them is lost.
   * @returns how many are stored without a gap, at least one
   */
  async #publish(messages: readonly Message[]): Promise<number> {
    const { stream, subject } = this.#target;
    const answers = messages.map(async ({ id, json }, i) => {
      const previous = messages[i - 1];
      const expect = { streamName: stream, ...(previous && { lastMsgID: previous.id }) };
      const { seq } = await this.#jetstream.publish(subject, json, { msgID: id, timeout: timeoutMs, expect });
      // NATS 2.10 answers so for an id that it has only noted.
      if (seq === 0) {
        throw new Error(`stream ${stream} knows the id ${id}, but has not stored its message`);
      }
    });
    const results = await Promise.allSettled(answers);
    const failed = results.findIndex(({ status }) => status === 'rejected');
    const result = results[0];
    if (result?.status === 'rejected') {
      throw result.reason;
    }
    return failed === -1 ? messages.length : failed;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#connection.close();
  }
}

function loginOf(
  credentials: string,
  credsAuthenticator: typeof import('@nats-io/transport-node').credsAuthenticator,
): ConnectionOptions {
  if (credentials.includes('BEGIN NATS USER JWT')) {
    return { authenticator: credsAuthenticator(Buffer.from(credentials)) };
  }
  const [, user, pass] = /^([^:]*):(.*)$/.exec(credentials.trim()) ?? [];
  return user === undefined || pass === undefined ? { token: credentials.trim() } : { user, pass };
}

function natsError(thrown: unknown, { url, stream, subject }: NatsTarget): QuorateError {
  const error = thrown as Error;
  // The client reports this for every subject without a listener.
  if (error.name === 'JetStreamNotEnabled') {
    return new QuorateError('UNAVAILABLE', `no stream of ${url} takes the subject ${subject}`, {
      cause: error,
      hint: `Add the subject to the stream ${stream}, or start nats-server with JetStream: nats-server -js`,
    });
  }
  return new QuorateError('UNAVAILABLE', `${url}: ${error.message}`, { cause: error });
}
