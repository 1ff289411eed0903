import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { type MachineName, Machines, machineNames } from '../cluster/machines.ts';
import { NamespaceDoor } from '../faults/namespace-door.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { adminPassword, ServerProcess, serverCommand, type TestScope } from '../server-process.ts';
import { createItems, untilGroup } from './group-fixture.ts';

/** Of the servers, in the network of each. */
const port = 3322;

/** Servers with a group, wherever they run. */
export interface GroupServers {
  start(name: string): Promise<ServerProcess>;
  /** Starts them; resolves when all are members. A managed cluster ignores `rules`, and has the default lease. */
  group(names: readonly string[], rules: { leaseMs: number }): Promise<readonly ServerProcess[]>;
}

/**
 * A network of its own, with a cluster as `quorate cluster` makes it: each node runs its member of etcd. This process reaches the
 * servers past the network. @param flags that every server gets
 */
export async function startClusterNetwork(
  t: TestScope,
  names: readonly MachineName[],
  flags: readonly string[] = [],
): Promise<{ network: NetworkNamespaces; fixture: GroupServers }> {
  const network = NetworkNamespaces.open(machineNames);
  t.after(() => network[Symbol.dispose]());
  const machines = Machines.inNetwork(t, network);
  const [first, ...others] = names as [MachineName, ...MachineName[]];
  const password = path.join(machines.root, 'password');
  writeFileSync(password, adminPassword);
  const tokens = await machines.create(first, '--admin-password-file', password);
  for (const [index, name] of others.entries()) {
    await machines.join(name, first, tokens[index] ?? '');
  }
  await Promise.all(names.map((name) => machines.stop(name)));
  const doors = new Map<string, NamespaceDoor>();
  for (const name of names) {
    const door = await NamespaceDoor.open(network, name, port);
    doors.set(name, door);
    t.after(() => door[Symbol.dispose]());
  }
  const caPath = path.join(machines.folder(first), 'cluster', 'ca.crt');
  const start = (name: string) =>
    ServerProcess.start({
      directory: machines.folder(name as MachineName),
      command: [...network.prefix(name), ...serverCommand],
      args: [`--port=${port}`, '--http-port=3380', ...flags],
      reach: { host: '127.0.0.1', port: doors.get(name)?.port ?? 0 },
      security: { kind: 'tls', caPath },
    });
  const group = async () => {
    const servers = await Promise.all(names.map(start));
    const [server] = servers as [ServerProcess];
    await createItems(server);
    const isWhole = (all: readonly unknown[]) => all.length === names.length;
    await untilGroup(server, ({ members }) => isWhole(members.filter(({ learner }) => !learner)));
    return servers;
  };
  return { network, fixture: { start, group } };
}
