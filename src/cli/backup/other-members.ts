import { asQuorateError, type QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseStatus, Group, StatusResponse } from '../../proto/interface.ts';
import type { CommandContext, Given } from '../command-context.ts';

/** The answers of the members to one question, and the errors of those that gave none. */
export interface MemberStatuses {
  readonly answers: readonly StatusResponse[];
  readonly refusals: readonly QuorateError[];
}

/** Asks the members of all groups of a server for their status. It connects at the first question. */
export class OtherMembers implements Disposable {
  readonly #context: CommandContext;
  readonly #values: Given<Record<never, never>>;
  readonly #connections = new DisposableStack();
  #clients: readonly NodeClient[] | undefined;
  #groups: readonly Group[] | undefined;
  #hasRequestedToken = false;

  constructor(context: CommandContext, values: Given<Record<never, never>>) {
    this.#context = context;
    this.#values = values;
  }

  /**
   * @param database empty for all
   * @param listed the databases that the asked server has shown to the user
   */
  async statuses(database: string, listed: readonly DatabaseStatus[]): Promise<MemberStatuses> {
    this.#groups ??= await this.#readGroups(listed);
    this.#clients ??= this.#connect(this.#groups, this.#values.token);
    const results = await Promise.allSettled(this.#clients.map((client) => client.status(database)));
    const answers = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
    const refusals = results.flatMap((result) => (result.status === 'rejected' ? [asQuorateError(result.reason)] : []));
    if (refusals.some(({ code }) => code === 'UNAUTHENTICATED') && (await this.#reconnectWithNewToken(this.#groups))) {
      return await this.statuses(database, listed);
    }
    return { answers, refusals };
  }

  /**
   * The token of a login on a replica of `systemdb` is valid only there, but one that is created on request is valid on all members.
   * Returns false if this was tried before, or if the caller cannot create tokens.
   */
  async #reconnectWithNewToken(groups: readonly Group[]): Promise<boolean> {
    if (this.#hasRequestedToken) {
      return false;
    }
    this.#hasRequestedToken = true;
    const request = { user: '', scope: [], ttlMs: 0, name: 'backup status --wait' };
    const created = await this.#values.client.users.createToken(request).catch(() => undefined);
    if (created !== undefined) {
      this.#clients = this.#connect(groups, created.token);
    }
    return created !== undefined;
  }

  /** Listing all groups at once needs the permission `read:*`. */
  async #readGroups(listed: readonly DatabaseStatus[]): Promise<readonly Group[]> {
    const { groups } = this.#values.client;
    try {
      return await groups.list('');
    } catch (error) {
      if (asQuorateError(error).code !== 'PERMISSION_DENIED') {
        throw error;
      }
      const grouped = listed.filter(({ inGroup }) => inGroup);
      return (await Array.fromAsync(grouped, ({ database }) => groups.list(database))).flat();
    }
  }

  #connect(groups: readonly Group[], token: string | undefined): readonly NodeClient[] {
    const members = groups.flatMap((group) => group.members.filter(({ witness }) => !witness));
    const addresses = new Map(members.map(({ host, port }) => [`${host}:${port}`, { host, port }]));
    return [...addresses.values()].map((address) =>
      this.#connections.use(this.#context.connectToMember({ ...this.#values, token }, address)),
    );
  }

  [Symbol.dispose](): void {
    this.#connections.dispose();
  }
}
