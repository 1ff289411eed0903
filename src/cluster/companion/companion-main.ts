/** The entry point of the companion process. */
import process from 'node:process';
import { assertInvariant } from '../../errors/interface.ts';
import { answerInTime, createNodeRuntime, holdsInTime, isProcessSuspended } from '../../runtime/interface.ts';
import type { CoordinatorSettings } from '../coordinator.ts';
import { openCoordinator } from '../coordinator-client.ts';
import type { CompanionBeat } from '../leases/companion-link.ts';
import { NodeStore } from '../leases/node-store.ts';
import { EtcdAdministration } from '../managed-etcd/etcd-administration.ts';
import { Companion } from './companion.ts';
import type { CompanionMessage, ManagedMembers } from './companion-process.ts';

/** Milliseconds for which this process outlives its link to the node at most. */
const afterlifeMs = 2_000;

/** Milliseconds for etcd to change its leader. The node's member lives for only a second, and must still end the epochs. */
const etcdHandoverMs = 500;

const runtime = createNodeRuntime();
let members: ManagedMembers | undefined;
const etcd = {
  get addresses() {
    return members?.addresses ?? [];
  },
};
const administration = new EtcdAdministration(() => etcd.addresses, runtime);
let started: { readonly companion: Promise<Companion>; readonly nodeProcessId: number } | undefined;

async function open(settings: CoordinatorSettings, nodeProcessId: number): Promise<Companion> {
  const coordinator = await openCoordinator(settings, runtime, members && etcd);
  assertInvariant(coordinator !== undefined, 'a node with a lease has a coordinator');
  const onBeat = (beat: CompanionBeat) => process.send?.(beat, undefined, undefined, () => {});
  const isNodeSuspended = () => isProcessSuspended(nodeProcessId);
  return new Companion({ store: new NodeStore(coordinator), runtime, isNodeSuspended, onBeat });
}

function onMessage(message: CompanionMessage): void {
  if (message.kind === 'members') {
    members = message.members;
    // This opens the connections for `leaveEtcdLeadership`.
    void Promise.allSettled(members.addresses.map((address) => administration.status(address)));
  } else if (message.kind === 'start') {
    const { settings, nodeProcessId } = message;
    started = { companion: open(settings, nodeProcessId).catch(() => process.exit(1)), nodeProcessId };
  } else {
    void started?.companion.then((companion) => companion.onNotice(message.notice));
  }
}

/** The node's member of etcd is about to end. If it did so as the leader, etcd would accept nothing for a second or two. */
async function leaveEtcdLeadership({ ownAddress, addresses }: ManagedMembers): Promise<void> {
  const { header, leader } = await administration.status(ownAddress);
  if (header?.memberId !== leader) {
    return;
  }
  const followerIds = addresses.map(async (address) => {
    // Only a member that has caught up answers this.
    await administration.revision(address);
    const status = await administration.status(address);
    const id = status.header?.memberId ?? leader;
    return id !== leader && status.leader === leader ? id : Promise.reject();
  });
  await administration.moveLeader(ownAddress, await Promise.any(followerIds));
}

/**
 * A closed link proves nothing: it also closes when only the thread of an embedded node ends, while the application may still write. But
 * a process gets another parent only when the last thread of its former one has ended.
 */
async function onDisconnected(): Promise<void> {
  runtime.timers.after(afterlifeMs, () => process.exit(0));
  const hasExited = () => process.ppid !== started?.nodeProcessId;
  if (started !== undefined && (await holdsInTime(runtime, { limitMs: afterlifeMs, tickMs: 1 }, hasExited))) {
    if (members !== undefined) {
      await answerInTime(runtime.timers, etcdHandoverMs, 'etcd', leaveEtcdLeadership(members)).catch(() => {});
    }
    await (await started.companion).endEpochs();
  }
  process.exit(0);
}

// A service manager may signal all processes of a node, but the node decides when this one ends.
process.on('SIGTERM', () => {});
process.on('message', (message) => onMessage(message as CompanionMessage));
process.once('disconnect', () => void onDisconnected());
if (!process.connected) {
  process.exit(0);
}
