import type { CallOptions, Metadata } from '@grpc/grpc-js';
import type {
  ChangeGroupRequest,
  CreateGroupRequest,
  DecisionResponse,
  ExplainResponse,
  FailoverRequest,
  Group,
  GroupsClient,
  JoinGroupRequest,
  LeaveGroupRequest,
  ListGroupsResponse,
  SwitchoverRequest,
  SwitchoverResponse,
} from '../proto/interface.ts';
import { unary } from './call.ts';

/** Client of the Groups service. Any member can handle a call. All calls throw `QuorateError`. */
export class RemoteGroups {
  readonly #client: GroupsClient;
  readonly #metadata: Metadata;
  readonly #options: () => CallOptions;

  /** @param options returns the options of each call, such as its deadline */
  constructor(client: GroupsClient, metadata: Metadata, options: () => CallOptions) {
    this.#client = client;
    this.#metadata = metadata;
    this.#options = options;
  }

  create(request: CreateGroupRequest): Promise<Group> {
    return unary((callback) => this.#client.create(request, this.#metadata, this.#options(), callback));
  }

  join(request: JoinGroupRequest): Promise<Group> {
    return unary((callback) => this.#client.join(request, this.#metadata, this.#options(), callback));
  }

  leave(request: LeaveGroupRequest): Promise<Group> {
    return unary((callback) => this.#client.leave(request, this.#metadata, this.#options(), callback));
  }

  update(request: ChangeGroupRequest): Promise<Group> {
    return unary((callback) => this.#client.update(request, this.#metadata, this.#options(), callback));
  }

  /**
   * Lists one group or, if `database` is empty, all groups of the node that are not idle; with `everywhere`, all groups of the
   * cluster. `health` adds the current state, for which the members are queried.
   */
  async list(database = '', everywhere = false, health = false): Promise<readonly Group[]> {
    const { groups } = await unary<ListGroupsResponse>((callback) =>
      this.#client.list({ database, everywhere, health }, this.#metadata, this.#options(), callback),
    );
    return groups;
  }

  /** Like `list` with health. For all groups, it adds what else a prediction needs, unless the server runs an earlier version. */
  survey(database = ''): Promise<ListGroupsResponse> {
    const request = { database, everywhere: false, health: true, survey: true };
    return unary((callback) => this.#client.list(request, this.#metadata, this.#options(), callback));
  }

  switchover(request: SwitchoverRequest): Promise<SwitchoverResponse> {
    return unary((callback) => this.#client.switchover(request, this.#metadata, this.#options(), callback));
  }

  /** Forces a failover. Returns the decision as JSON. */
  async failover(request: FailoverRequest): Promise<string> {
    const { decision } = await unary<DecisionResponse>((callback) =>
      this.#client.failover(request, this.#metadata, this.#options(), callback),
    );
    return decision;
  }

  /** Returns the latest elections as JSON, newest first. */
  async explain(database: string): Promise<readonly string[]> {
    const { decisions } = await unary<ExplainResponse>((callback) =>
      this.#client.explain({ database }, this.#metadata, this.#options(), callback),
    );
    return decisions;
  }
}
