import type { CallOptions, Metadata } from '@grpc/grpc-js';
import type {
  ChangePlacementRequest,
  CreateJoinTokenResponse,
  EtcdMember,
  ListEtcdResponse,
  NodesClient,
  PlacementRequest,
  PlacementStatus,
  RemoveNodeRequest,
  RemoveNodeResponse,
  RevokeJoinTokensResponse,
} from '../proto/interface.ts';
import { unary } from './call.ts';

/** Client of the Nodes service. All calls throw `QuorateError`. */
export class RemoteNodes {
  readonly #client: NodesClient;
  readonly #metadata: Metadata;
  readonly #options: () => CallOptions;

  constructor(client: NodesClient, metadata: Metadata, options: () => CallOptions) {
    this.#client = client;
    this.#metadata = metadata;
    this.#options = options;
  }

  /** @param ttlMs 0 for a token that is valid until it is revoked, for any number of nodes */
  async createJoinToken(ttlMs: number): Promise<string> {
    const { token } = await unary<CreateJoinTokenResponse>((callback) =>
      this.#client.createJoinToken({ ttlMs }, this.#metadata, this.#options(), callback),
    );
    return token;
  }

  /** Returns how many were valid. */
  async revokeJoinTokens(): Promise<number> {
    const { revoked } = await unary<RevokeJoinTokensResponse>((callback) =>
      this.#client.revokeJoinTokens({}, this.#metadata, this.#options(), callback),
    );
    return revoked;
  }

  /** It has no time limit, because the node can be in thousands of groups. */
  remove(request: RemoveNodeRequest): Promise<RemoveNodeResponse> {
    return unary<RemoveNodeResponse>((callback) => this.#client.remove(request, this.#metadata, callback));
  }

  /** What each node has, and what is moving. */
  placement(request: PlacementRequest): Promise<PlacementStatus> {
    return unary<PlacementStatus>((callback) =>
      this.#client.placement(request, this.#metadata, this.#options(), callback),
    );
  }

  /** Absent fields keep their values. */
  changePlacement(change: Partial<ChangePlacementRequest>): Promise<PlacementStatus> {
    const request = { drain: undefined, database: undefined, dryRun: false, ...change };
    return unary<PlacementStatus>((callback) =>
      this.#client.changePlacement(request, this.#metadata, this.#options(), callback),
    );
  }

  /** Members of the managed etcd; none if there is no such etcd. */
  async etcdMembers(): Promise<readonly EtcdMember[]> {
    const { members } = await unary<ListEtcdResponse>((callback) =>
      this.#client.listEtcd({}, this.#metadata, this.#options(), callback),
    );
    return members;
  }
}
