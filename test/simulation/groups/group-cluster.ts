import { Chance } from '../chance.ts';
import { SimulatedNetwork } from '../simulated-network.ts';
import type { Testbed } from '../testbed.ts';
import { Calls } from './calls.ts';
import { CoordinatorServer } from './coordinator-server.ts';
import type { GroupPlan } from './group-plan.ts';
import type { GroupWorld } from './group-world.ts';
import { MemberNode } from './member-node.ts';
import type { OpenReaders } from './open-readers.ts';

/** The machines of a simulation of groups, and what connects them. */
export interface GroupCluster {
  readonly groupWorld: GroupWorld;
  readonly nodes: readonly MemberNode[];
  readonly network: SimulatedNetwork;
}

/** Builds the machines of a plan. None of them runs yet. */
export function buildCluster(
  testbed: Testbed,
  seed: number,
  plan: GroupPlan,
  readers: OpenReaders,
  newNode = (name: string, groupWorld: GroupWorld) => new MemberNode(name, testbed.directory, groupWorld),
): GroupCluster {
  const { time, trace } = testbed;
  const calls = new Calls(time, new Chance(seed, 'calls'));
  const network = new SimulatedNetwork({
    time,
    trace,
    chance: new Chance(seed, 'network'),
    windowBytes: plan.windowBytes,
    onLost: (process) => calls.lose(process),
  });
  const groupWorld: GroupWorld = {
    nodes: testbed.nodeWorld({ ...plan, network, sendsEagerly: false }),
    plan,
    calls,
    coordinator: new CoordinatorServer(time),
    readers,
    node: (name) => {
      const node = nodes.find((one) => one.name === name);
      if (node === undefined) {
        throw new Error(`there is no node ${name}`);
      }
      return node;
    },
  };
  const nodes = plan.nodes.map((name) => newNode(name, groupWorld));
  for (const node of nodes) {
    network.add(node);
  }
  return { groupWorld, nodes, network };
}
