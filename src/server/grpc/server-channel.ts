import type { ServerDuplexStream } from '@grpc/grpc-js';
import { asQuorateError, assertInvariant, type QuorateError } from '../../errors/interface.ts';
import type { ConnectionAddresses, Identity, Permission } from '../../node/interface.ts';
import type { ChannelListener, MessageChannel } from '../../replication/interface.ts';
import { authenticate, failure, peerOf, type RpcContext } from './rpc.ts';
import { accepted, type RefusedRequest } from './served-calls.ts';

/** The server's end of a bidirectional stream. @typeParam Wire wire format of a message */
export class ServerChannel<Out, Wire> implements MessageChannel<Out> {
  readonly #context: RpcContext;
  readonly #call: ServerDuplexStream<unknown, Wire>;
  readonly #wrap: (message: Out) => Wire;
  readonly #onSent: (message: Wire) => void;
  #ended = false;
  #identity: Identity | undefined;
  #unwatch = () => {};

  /** @param onSent called when a message has left without an error */
  constructor(
    context: RpcContext,
    call: ServerDuplexStream<unknown, Wire>,
    wrap: (message: Out) => Wire,
    onSent: (message: Wire) => void = () => {},
  ) {
    this.#context = context;
    this.#call = call;
    this.#wrap = wrap;
    this.#onSent = onSent;
  }

  /** Authenticates the caller. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
  authenticate(): void {
    this.#identity = authenticate(this.#context, this.#call.metadata);
  }

  /** The caller that opened the stream. */
  get identity(): Identity {
    assertInvariant(this.#identity !== undefined, 'a stream has a caller before it has messages');
    return this.#identity;
  }

  /** Where the caller connects from. */
  get client(): ConnectionAddresses {
    const { address: remoteAddress, port: remotePort } = peerOf(this.#call);
    return { remoteAddress, remotePort };
  }

  /**
   * Requires a permission now and for as long as the stream is open. Replaces the previous requirement.
   * @throws QuorateError PERMISSION_DENIED
   */
  require(database: string, permission: Permission): void {
    const { identity } = this;
    const check = () => identity.require(database, permission);
    check();
    this.#unwatch();
    this.#unwatch = this.#context.node.security.permissionWatch.add({ check, end: (error) => this.end(error) });
  }

  send(message: Out): boolean {
    if (this.#ended) {
      return true;
    }
    const wrapped = this.#wrap(message);
    return this.#call.write(wrapped, (error?: Error | null) => error || this.#onSent(wrapped));
  }

  /** Sends a message and waits until it is sent or the receiver is gone. */
  async deliver(message: Out): Promise<void> {
    if (this.#ended) {
      return;
    }
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#call.once('close', resolve);
    this.#call.write(this.#wrap(message), () => resolve());
    await promise;
    this.#call.off('close', resolve);
  }

  end(error?: QuorateError): void {
    if (this.#ended) {
      return;
    }
    this.#ended = true;
    this.#unwatch();
    if (error === undefined) {
      this.#call.end();
    } else {
      this.#call.emit('error', failure(this.#context, error));
    }
  }

  pause(): void {
    this.#call.pause();
  }

  resume(): void {
    this.#call.resume();
  }
}

/** Serves a bidirectional stream for an authenticated caller; calls `onEnd` of the listener once. */
export function serveStream<In, Wire>(
  call: ServerDuplexStream<In, Wire>,
  channel: { authenticate(): void; end(error?: QuorateError): void },
  listener: ChannelListener<In>,
): void {
  let ended = false;
  const end = () => {
    if (!ended) {
      ended = true;
      listener.onEnd(undefined);
      channel.end();
    }
  };
  for (const event of ['end', 'cancelled', 'error', 'close']) {
    call.on(event, end);
  }
  guard(channel, () => channel.authenticate());
  call.on('data', (message: In | RefusedRequest) =>
    guard(channel, () => ended || listener.onMessage(accepted(message))),
  );
  call.on('drain', () => listener.onDrain());
}

/** An error while handling a message ends the stream. */
function guard(channel: { end(error?: QuorateError): void }, action: () => unknown): void {
  try {
    action();
  } catch (error) {
    channel.end(asQuorateError(error));
  }
}

interface PausedChannel {
  pause(): void;
  resume(): void;
  end(error: QuorateError): void;
}

/**
 * A session that begins with the first message of its stream. If that message opens an idle database first, the following ones wait.
 */
export class LateSession<In> implements ChannelListener<In> {
  readonly #channel: PausedChannel;
  readonly #begin: (first: In) => ChannelListener<In> | Promise<ChannelListener<In>>;
  readonly #early: In[] = [];
  #hasBegun = false;
  #session: ChannelListener<In> | undefined;
  #end: { readonly error: QuorateError | undefined } | undefined;

  /** @param begin gets the first message, which is not passed to the session; an error ends the stream */
  constructor(channel: PausedChannel, begin: (first: In) => ChannelListener<In> | Promise<ChannelListener<In>>) {
    this.#channel = channel;
    this.#begin = begin;
  }

  onMessage(message: In): void {
    if (this.#session !== undefined) {
      return this.#session.onMessage(message);
    }
    if (this.#hasBegun) {
      this.#early.push(message);
      return;
    }
    this.#hasBegun = true;
    const session = this.#begin(message);
    if (!(session instanceof Promise)) {
      this.#session = session;
      return;
    }
    this.#channel.pause();
    session.then((opened) => this.#opened(opened)).catch((error: unknown) => this.#channel.end(asQuorateError(error)));
  }

  #opened(session: ChannelListener<In>): void {
    this.#session = session;
    for (const message of this.#early.splice(0)) {
      session.onMessage(message);
    }
    if (this.#end !== undefined) {
      return session.onEnd(this.#end.error);
    }
    this.#channel.resume();
  }

  onDrain(): void {
    this.#session?.onDrain();
  }

  onEnd(error: QuorateError | undefined): void {
    this.#end = { error };
    this.#session?.onEnd(error);
  }
}
