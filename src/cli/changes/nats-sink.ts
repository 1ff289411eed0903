import type { JetStreamClient } from '@nats-io/jetstream';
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
  readonly #jetstream: JetStreamClient;
  readonly #target: NatsTarget;

  private constructor(connection: NatsConnection, jetstream: JetStreamClient, target: NatsTarget) {
    this.#connection = connection;
    this.#jetstream = jetstream;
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
      const { streams } = await js.jetstreamManager(connection);
      await streams.info(stream).catch(async (error: unknown) => {
        if (!(error instanceof js.JetStreamApiError && error.code === js.JetStreamApiCodes.StreamNotFound)) {
          throw error;
        }
        await streams.add({ name: stream, subjects: [subject] });
      });
      return new NatsSink(connection, js.jetstream(connection), target);
    } catch (error) {
      await connection?.close();
      throw natsError(error, target);
    }
  }

  async send(messages: readonly Message[]): Promise<void> {
    for (let rest = messages; rest.length > 0;) {
      rest = rest.slice(await this.#publish(rest));
    }
  }

  /**
   * Sends all messages at once. The server accepts each except the first only directly after the one before it, so that the order
   * is kept if one of them is lost.
   * @returns how many are stored without a gap, at least one
   */
  async #publish(messages: readonly Message[]): Promise<number> {
    const { stream, subject } = this.#target;
    const answers = messages.map(({ id, json }, i) => {
      const previous = messages[i - 1];
      const expect = { streamName: stream, ...(previous && { lastMsgID: previous.id }) };
      return this.#jetstream.publish(subject, json, { msgID: id, timeout: timeoutMs, expect });
    });
    const results = await Promise.allSettled(answers);
    const failed = results.findIndex(({ status }) => status === 'rejected');
    const result = results[0];
    if (result?.status === 'rejected') {
      throw natsError(result.reason, this.#target);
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
