/**
 * The node of a multi-primary member also has an ordinary replica of the hub, from which the member pulls changed rows. If the member has a
 * group, this file creates and deletes that replica on the other nodes of the group.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Upstream } from '../../../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { NodeClient } from '../../../grpc-client/interface.ts';
import type { Logger } from '../../../runtime/interface.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import type { OtherDatabase, OtherNode } from '../services/node-services.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';

export interface HubSharingOptions {
  /** Name of the member. */
  readonly database: string;
  readonly hubName: string;
  /** The replica of the hub on this node. */
  readonly hub: () => OtherDatabase | undefined;
  /** Nodes of the hub's group. */
  readonly hubAddresses: () => readonly NodeAddress[];
  /** The other nodes of the member's group. */
  readonly otherNodes: () => readonly OtherNode[];
  readonly upstreams: Pick<UpstreamClients, 'connectTo' | 'resolve'>;
  readonly logger: Logger;
}

/** What another node of the group knows about the hub. */
interface HubSettings {
  readonly upstream: Upstream;
  readonly nodes: readonly NodeAddress[];
}

/**
 * Lets the other nodes of a member's group replicate the hub, too: each of them may become primary, and then needs the copy. They get the
 * addresses and the password from this node, the primary.
 */
export class HubSharing {
  readonly #options: HubSharingOptions;
  readonly #sentByNodeId = new Map<string, HubSettings>();
  readonly #failedNodeIds = new Set<string>();

  constructor(options: HubSharingOptions) {
    this.#options = options;
  }

  /** Sends the hub's upstream and addresses to each node that lacks the current ones. Call this regularly. */
  async check(): Promise<void> {
    const { hub, hubAddresses, otherNodes, upstreams } = this.#options;
    const { upstream } = hub()?.openDatabase?.settings.replication ?? {};
    // The replica has no upstream if it was promoted to replace a lost hub.
    if (upstream === undefined) {
      return;
    }
    // If the upstream is on this node, `resolve` replaces its host with an address that can be dialled.
    const wanted = { upstream: upstreams.resolve(upstream), nodes: hubAddresses() };
    for (const node of otherNodes()) {
      if (!isDeepStrictEqual(this.#sentByNodeId.get(node.nodeId), wanted)) {
        await this.#sendHubSettings(node, wanted);
      }
    }
  }

  async #sendHubSettings({ nodeId, upstream: node }: OtherNode, wanted: HubSettings): Promise<void> {
    const { database, hubName, hub, upstreams, logger } = this.#options;
    try {
      using client = (await upstreams.connectTo(node)).client;
      if (!isDeepStrictEqual(this.#sentByNodeId.get(nodeId)?.upstream, wanted.upstream)) {
        await ensureHubReplica(client, { name: hubName, databaseId: hub()?.openDatabase?.databaseId }, wanted.upstream);
        this.#sentByNodeId.set(nodeId, { ...wanted, nodes: [] });
      }
      if (!isDeepStrictEqual(this.#sentByNodeId.get(nodeId), wanted)) {
        await client.multi.setHubNodes(database, wanted.nodes);
        this.#sentByNodeId.set(nodeId, wanted);
      }
      this.#failedNodeIds.delete(nodeId);
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      if (!this.#failedNodeIds.has(nodeId)) {
        this.#failedNodeIds.add(nodeId);
        logger.warn({ database: hubName, nodeId, code, error }, 'another node of the group does not know the hub yet');
      }
    }
  }
}

interface HubReplica {
  readonly name: string;
  /** Id of the hub's database; undefined if it is not known yet. */
  readonly databaseId: Uint8Array | undefined;
}

/** Creates the replica on another node, or changes what it follows. @throws QuorateError DATABASE_EXISTS … */
async function ensureHubReplica(client: NodeClient, replica: HubReplica, upstream: Upstream): Promise<void> {
  const { host, port, database, username, password } = upstream;
  const primary = { primaryHost: host, primaryPort: port, primaryDatabase: database };
  const replication = { ...primary, primaryUsername: username, primaryPassword: password };
  const { name } = replica;
  const update = () => client.updateDatabase({ database: name, replicationEnabled: true, ...replication });
  if (await hasReplica(client, replica)) {
    await update();
    return;
  }
  try {
    await client.createDatabase({ database: name, role: 'replica', replication: { enabled: true, ...replication } });
  } catch (error) {
    // After a failover, the former primary may have created it at the same time.
    if (!(await hasReplica(client, replica))) {
      throw error;
    }
    await update();
  }
}

/** Whether a node has a replica of the hub. @throws QuorateError DATABASE_EXISTS for another database of that name */
async function hasReplica(client: NodeClient, { name, databaseId }: HubReplica): Promise<boolean> {
  const { databases } = await client.status(name).catch((error: unknown) => {
    if (isQuorateError(error) && error.code === 'DATABASE_NOT_FOUND') {
      return { databases: [] };
    }
    throw error;
  });
  const [found] = databases;
  const isOtherDatabase =
    databaseId !== undefined && found?.databaseId.length === 16 && !found.databaseId.equals(databaseId);
  if (found?.role === 'primary' || isOtherDatabase) {
    throw new QuorateError('DATABASE_EXISTS', `that node has another database named ${name}`, {
      hint: `Delete it there: quorate database delete ${name}`,
    });
  }
  return found !== undefined;
}

/** Deletes the replicas of the hub on other nodes, when the member has left it. Those that are unreachable keep it. */
export async function deleteHubReplicasOnOtherNodes(
  { otherNodes, upstreams, logger }: DeleteHubReplicasOptions,
  replica: HubReplica,
): Promise<void> {
  for (const { upstream } of otherNodes) {
    try {
      using client = (await upstreams.connectTo(upstream)).client;
      if (await hasReplica(client, replica)) {
        await client.deleteDatabase(replica.name);
      }
    } catch (thrown) {
      const { message: error } = asQuorateError(thrown);
      const { host, port } = upstream;
      logger.warn({ database: replica.name, host, port, error }, 'could not delete the replica of the hub there');
    }
  }
}

interface DeleteHubReplicasOptions extends Pick<HubSharingOptions, 'upstreams' | 'logger'> {
  readonly otherNodes: readonly OtherNode[];
}
