/** An election in etcd interrupts the leases of all primaries, so a machine that returns from a partition must not cause one. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { eventually } from '../until.ts';
import { type MachineName, Machines, machineNames } from './machines.ts';

const skip = etcdMissing || (NetworkNamespaces.unavailable() ?? false);

/** Asks the etcd member of a machine from that machine, which also works during a partition. */
async function raftState(network: NetworkNamespaces, machines: Machines, name: MachineName) {
  const file = (fileName: string) => path.join(machines.folder(name), 'cluster', fileName);
  const [program = '', ...args] = [
    ...network.prefix(name),
    'etcdctl',
    `--endpoints=https://${network.address(name)}:2379`,
    `--cacert=${file('ca.crt')}`,
    `--cert=${file('node.crt')}`,
    `--key=${file('node.key')}`,
    '--write-out=json',
  ];
  const { stdout } = await promisify(execFile)(program, [...args, 'endpoint', 'status']);
  const [{ Status: status }] = JSON.parse(stdout);
  return { term: status.raftTerm, leader: status.leader, isLeader: status.leader === status.header.member_id };
}

test('etcd keeps its leader when a machine returns from a partition', { skip }, async (t) => {
  const network = NetworkNamespaces.open(machineNames);
  t.after(() => network[Symbol.dispose]());
  const machines = Machines.inNetwork(t, network);
  const [second = '', third = ''] = await machines.create('one');
  await machines.join('two', 'one', second);
  await machines.join('three', 'one', third);
  await machines.logIn('one');
  await machines.untilComplete('one', 3);
  const follower = (await raftState(network, machines, 'two')).isLeader ? 'three' : 'two';
  const state = () => raftState(network, machines, follower);
  const before = await eventually(state, ({ leader }) => leader !== undefined);

  network.isolate(follower);
  await eventually(state, ({ leader }) => leader === undefined);
  network.heal();

  assert.deepEqual(await eventually(state, ({ leader }) => leader !== undefined), before);
});
