import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { type WebSocket, WebSocketServer } from 'ws';
import type { ChangeMessage } from '../../changes/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { type ChangeSubscription, openChangeStream, unauthenticatedTimeoutMs } from '../../node/interface.ts';
import { inTime } from '../../runtime/interface.ts';
import { parseSmallJson } from '../decoding/decoded-requests.ts';
import { noteFailure, type RpcContext } from '../grpc/rpc.ts';
import { changeQuery, cloudEvent } from './change-events.ts';
import { membersForChanges, proxySocket } from './change-proxy.ts';
import { objectOf, originOf, textOf } from './http-messages.ts';

/** Maximum size of a message from a client in bytes: a token of a row with a long key is the largest. */
const maxMessageBytes = 64 * 1024;

/** https://www.rfc-editor.org/rfc/rfc6455#section-7.4.1 */
const normalClosure = 1000;

/** Milliseconds that a client has to confirm the closing of its connection. */
const closeGraceMs = 1_000;

/**
 * Sends changes over WebSocket, one message for each transaction. The client can send `{"token":…}` first if it cannot set headers,
 * `{"ack":…}` for what it has processed, and `{"end":true}` to close the connection after its position was stored.
 */
export class ChangeSockets {
  readonly #context: RpcContext;
  readonly #server = new WebSocketServer({ noServer: true, perMessageDeflate: false, maxPayload: maxMessageBytes });

  constructor(context: RpcContext) {
    this.#context = context;
  }

  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    this.#server.handleUpgrade(request, socket, head, (client) => {
      client.on('error', () => client.terminate());
      void this.#serve(client, request)
        .catch((error: unknown) => {
          client.send(JSON.stringify({ error: noteFailure(this.#context, error).serialize() }), () => {});
        })
        .finally(() => this.#close(client));
    });
  }

  #close(client: WebSocket): void {
    const timer = this.#context.node.runtime.timers.after(closeGraceMs, () => client.terminate());
    client.once('close', () => timer.cancel());
    client.close(normalClosure);
  }

  async #serve(client: WebSocket, request: IncomingMessage): Promise<void> {
    const { node, peers, unread } = this.#context;
    const { database, request: wanted, isCloudEvents } = changeQuery(request);
    const authorization = request.headers.authorization ?? (await this.#token(client));
    const identity = node.authenticator.authenticate(authorization, undefined, originOf(request));
    peers.markAuthenticated(request.socket);
    unread.admit(identity.user);
    const members = await membersForChanges(node, database, identity, request);
    if (members !== undefined) {
      return await proxySocket({ node, database, members, request, authorization }, client);
    }
    await using subscription = await openChangeStream(node, database, identity, wanted);
    if (client.readyState !== client.OPEN) {
      // The client has disconnected meanwhile.
      return;
    }
    client.once('close', () => void subscription[Symbol.asyncDispose]());
    client.on('message', (data) => receive(subscription, data as Buffer));
    const jsonOf = (message: ChangeMessage) => (isCloudEvents ? cloudEvent(database, message) : message.json);
    const peer = { owner: identity.user, disconnect: () => client.terminate() };
    for (let messages = await subscription.next(); messages.length > 0; messages = await subscription.next()) {
      // Otherwise, each message would be a system call.
      request.socket.cork();
      const isSent = send(client, messages, jsonOf);
      request.socket.uncork();
      const isRead = unread.trackResponse(peer, client.bufferedAmount);
      await isSent.finally(isRead);
    }
  }

  /** Waits for the token of a client that cannot set headers, such as a browser. */
  async #token(client: WebSocket): Promise<string> {
    const late = () =>
      new QuorateError('UNAUTHENTICATED', 'no token received', {
        hint: 'Send the header authorization: Bearer TOKEN, or {"token":"TOKEN"} as the first message.',
      });
    const { timers } = this.#context.node.runtime;
    const [data] = (await inTime(timers, unauthenticatedTimeoutMs, once(client, 'message'), late)) as [Buffer];
    return `Bearer ${textOf(objectOf(parseSmallJson(data, 'the message'), 'the message')['token'], 'token')}`;
  }
}

/** Resolves when the client's connection has taken everything, or is gone. */
function send(
  client: WebSocket,
  messages: readonly ChangeMessage[],
  jsonOf: (message: ChangeMessage) => Uint8Array,
): Promise<void> {
  return new Promise((resolve) => {
    for (const [index, message] of messages.entries()) {
      client.send(jsonOf(message), { binary: false }, index === messages.length - 1 ? () => resolve() : undefined);
    }
  });
}

function receive(subscription: ChangeSubscription, data: Buffer): void {
  try {
    const { ack, end } = objectOf(parseSmallJson(data, 'the message'), 'the message');
    if (ack !== undefined) {
      subscription.markProcessed(textOf(ack, 'ack'));
    }
    if (end === true) {
      void subscription[Symbol.asyncDispose]();
    }
  } catch (error) {
    subscription.end(error as QuorateError);
  }
}
