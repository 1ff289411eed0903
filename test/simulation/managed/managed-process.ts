import type { EtcdProgram, ManagedEtcd } from '../../../src/cluster/interface.ts';
import { setDataAside } from '../../../src/cluster/managed-etcd/restored-data.ts';
import type { NodeDirectory, NodeIdentity } from '../../../src/node/basics/data-directory/node-directory.ts';
import { builtInDatabases, systemDatabaseName } from '../../../src/node/basics/settings/database-names.ts';
import {
  type ClusterSettings,
  type NodeOptions,
  noReplication,
  standalonePrimary,
} from '../../../src/node/basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../../src/node/catalog/databases/database-catalog.ts';
import type { NodeServices } from '../../../src/node/catalog/services/node-services.ts';
import { Admission } from '../../../src/node/startup/managed/admission.ts';
import { openClusterEtcd, recoverCluster } from '../../../src/node/startup/managed/cluster-etcd.ts';
import { ManagedMode } from '../../../src/node/startup/managed/managed-mode.ts';
import { ManagedPolicy } from '../../../src/node/startup/managed/managed-policy.ts';
import { joinCluster } from '../../../src/node/startup/modes/cluster-joining.ts';
import type { GroupWorld } from '../groups/group-world.ts';
import { type CoordinatorAccess, MemberProcess } from '../groups/member-process.ts';
import { type MemberServer, partial } from '../groups/member-server.ts';
import type { ProcessParts } from '../simulated-host.ts';
import { EtcdEndpoint, SimulatedAdministration } from './etcd-clients.ts';
import type { MemberData } from './etcd-log.ts';
import { EtcdMemberProcess } from './etcd-member.ts';
import type { EtcdNetwork } from './etcd-network.ts';

export const etcdPeerPort = 2380;

/** What a process of a managed cluster needs beside what any member does. */
export interface ManagedSurroundings {
  readonly groupWorld: GroupWorld;
  readonly etcd: EtcdNetwork;
  /** The name of the node. That of its host is its address. */
  readonly nodeName: string;
}

/** A process that starts as `Node` does with `--coordinator managed`: the real `ManagedEtcd` looks after a simulated etcd. */
export class ManagedProcess extends MemberProcess {
  readonly #surroundings: ManagedSurroundings;
  readonly #stopping = new AbortController();
  #etcd: ManagedEtcd | undefined;
  #admission: Admission | undefined;
  #mustJoin = false;
  #hasStarted = false;

  constructor(parts: ProcessParts, surroundings: ManagedSurroundings) {
    super(parts, surroundings.groupWorld);
    this.#surroundings = surroundings;
  }

  /** Whether it has also joined its cluster. */
  get hasStarted(): boolean {
    return this.#hasStarted;
  }

  get etcd(): ManagedEtcd {
    return this.#etcd as ManagedEtcd;
  }

  /** Call this only while it has a server. */
  get admission(): Admission {
    const { options, runtime, requireGroups } = (this.server as MemberServer).node;
    this.#admission ??= new Admission({ options, runtime, groups: requireGroups(), etcd: this.etcd });
    return this.#admission;
  }

  override async open(): Promise<void> {
    await super.open();
    if (this.#mustJoin) {
      const node = Object.assign((this.server as MemberServer).node, { isJoining: true });
      await joinCluster(node, this.#stopping.signal);
      Object.assign(node, { isJoining: false });
    }
    this.#hasStarted = true;
  }

  /** `quorate cluster recover`, in place of a server. */
  recover(): ReturnType<typeof recoverCluster> {
    return recoverCluster(this.newOptions(), this.parts.runtime, {
      program: this.#program,
      openCoordinator: async (_settings, _runtime, etcd) =>
        this.connect(new EtcdEndpoint(this.#surroundings.etcd, () => etcd?.addresses ?? [])),
    });
  }

  protected override identityIn(directory: NodeDirectory): NodeIdentity {
    return directory.loadIdentity(this.#surroundings.nodeName);
  }

  protected override newOptions(): NodeOptions {
    const ports = { etcdClientPort: 2379, etcdPeerPort };
    return {
      ...super.newOptions(),
      name: this.#surroundings.nodeName,
      replication: noReplication,
      tls: partial<NodeOptions['tls']>({ tlsCa: 'ca', tlsCert: 'certificate', tlsKey: 'key' }),
      cluster: partial<ClusterSettings>({
        ...ports,
        coordinator: 'managed',
        join: true,
        advertiseAddress: this.parts.name,
      }),
    };
  }

  protected override async reachCoordinator(
    services: NodeServices,
    databases: DatabaseCatalog,
  ): Promise<CoordinatorAccess> {
    const { options, identity, runtime } = services;
    this.#mustJoin = new ManagedMode(options).mustJoin({ databases, runtime });
    for (const name of [...builtInDatabases].filter((one) => !databases.has(one))) {
      await databases.create(name, standalonePrimary);
    }
    // Members count only when they have a transaction. In a server, the first user is one.
    const users = databases.find(systemDatabaseName)?.openDatabase;
    if (users?.settings.role === 'primary' && users.positions().tip === 0) {
      await users.writer.transact([{ sql: 'CREATE TABLE users (name)' }]);
    }
    const groups = () => this.server?.node.groups;
    this.#etcd = await openClusterEtcd({
      options,
      identity,
      runtime,
      groups,
      signal: undefined,
      program: this.#program,
    });
    const server = new EtcdEndpoint(this.#surroundings.etcd, () => this.etcd.addresses);
    return {
      coordinator: this.connect(server),
      createPolicy: (context) => new ManagedPolicy(context, options.directory),
    };
  }

  get #program(): EtcdProgram {
    const { etcd: network } = this.#surroundings;
    const { life, machine } = this.parts;
    const { files } = machine;
    return {
      version: async () => '3.5',
      askClusterVersion: async (members) => (members.some(({ host }) => network.serving(host)) ? '3.5' : undefined),
      createAdminClient: (addresses, { timers }) => new SimulatedAdministration(network, addresses, timers),
      start(options) {
        const member = new EtcdMemberProcess(options, { life, files }, network.logs);
        network.add(member);
        return member;
      },
      async restoreData(folder, member, runtime) {
        const { last } = network.logs.read(files, folder) as MemberData;
        const restored = network.newCluster(member, last.content);
        setDataAside(folder, runtime);
        network.logs.write(files, folder, restored);
      },
    };
  }

  override async stop(): Promise<void> {
    this.#stopping.abort();
    await super.stop();
    await this.#etcd?.[Symbol.asyncDispose]();
  }
}
