import type { Metadata } from '@grpc/grpc-js';
import type {
  DatabaseStatus,
  HubNode,
  JoinMultiRequest,
  MultiClient,
  PushRequest,
  PushResponse,
  PushStart,
  SetHubNodesResponse,
  SubscribeRequest,
  SubscribeResponse,
} from '../proto/interface.ts';
import { unary, writeMessage } from './call.ts';

/** Size of the records in one message, in bytes. */
const messageBytes = 1024 * 1024;

/** By default, not a subscriber of a publication. */
export type MemberRequest = Omit<JoinMultiRequest, 'isSubscriber'> & Partial<JoinMultiRequest>;

/** Client of the Multi service. All calls throw `QuorateError`. */
export class RemoteMulti {
  readonly #client: MultiClient;
  readonly #metadata: Metadata;

  constructor(client: MultiClient, metadata: Metadata) {
    this.#client = client;
    this.#metadata = metadata;
  }

  create(database: string): Promise<DatabaseStatus> {
    return unary((callback) => this.#client.create({ database }, this.#metadata, callback));
  }

  join({ isSubscriber = false, ...member }: MemberRequest): Promise<DatabaseStatus> {
    const request = { ...member, isSubscriber };
    return unary((callback) => this.#client.join(request, this.#metadata, callback));
  }

  /** @param force leave even if the hub lacks transactions of this member, or cannot be reached */
  leave(database: string, force = false): Promise<DatabaseStatus> {
    return unary((callback) => this.#client.leave({ database, force }, this.#metadata, callback));
  }

  /** Adds or removes a subscriber of a publication that writes. */
  subscribe(request: SubscribeRequest): Promise<SubscribeResponse> {
    return unary((callback) => this.#client.subscribe(request, this.#metadata, callback));
  }

  /** @param database that of the member */
  async setHubNodes(database: string, nodes: readonly HubNode[]): Promise<void> {
    const request = { database, nodes: [...nodes] };
    await unary<SetHubNodesResponse>((callback) => this.#client.setHubNodes(request, this.#metadata, callback));
  }

  /**
   * Sends transactions of a member to its hub.
   * @param signal cancels the call; the hub may have merged them
   */
  async push(start: PushStart, records: Uint8Array, signal?: AbortSignal): Promise<PushResponse> {
    let stream: ReturnType<MultiClient['push']> | undefined;
    const answer = unary<PushResponse>(
      (callback) => {
        stream = this.#client.push(this.#metadata, callback);
        return stream;
      },
      { signal },
    );
    // A hub that refuses the call answers before everything is sent.
    const ended = answer.then(
      () => true,
      () => true,
    );
    const send = (message: PushRequest['message']) =>
      stream === undefined ? true : Promise.race([writeMessage(stream, { message }).then(() => false), ended]);
    let hasEnded = await send({ $case: 'start', value: start });
    for (let at = 0; at < records.length && !hasEnded; at += messageBytes) {
      const value = Buffer.from(records.subarray(at, at + messageBytes));
      hasEnded = await send({ $case: 'records', value });
    }
    stream?.end();
    return await answer;
  }
}
