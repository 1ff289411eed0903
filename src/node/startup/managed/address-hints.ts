/**
 * Tells nodes that have lost their lease where the cluster is. A node learns addresses from etcd, so it is stranded if all voters that it
 * knows have moved: the first of two machines, or all of them since its disk image was made. A hint only says where to look; the etcd
 * found there must still have a certificate, the id and the known generation of this cluster.
 */
import type { GroupConfig } from '../../../cluster/interface.ts';
import { Schedule } from '../../../runtime/interface.ts';
import type { PolicyContext } from '../../topology/groups/group-policy.ts';

/** Milliseconds between two hints to the same node. */
const hintIntervalMs = 5_000;

/** Number of received hosts that are kept. */
const maxHosts = 100;

/** The limit of DNS, in characters. */
const maxHostLength = 253;

/** Sends the address of this node, and keeps those that it receives. */
export class AddressHints implements Disposable {
  readonly #context: PolicyContext;
  readonly #schedule: Schedule;
  #hosts: readonly string[] = [];

  constructor(context: PolicyContext) {
    this.#context = context;
    this.#schedule = new Schedule(context.runtime.timers);
  }

  /** The hosts that other nodes have named, the latest last. */
  get hosts(): readonly string[] {
    return this.#hosts;
  }

  /** @param systemGroup returns the group of which every node is a member */
  start(systemGroup: () => GroupConfig | undefined): void {
    const { coordination, identity, peers, self } = this.#context;
    this.#schedule.every(hintIntervalMs, () => {
      for (const member of systemGroup()?.members ?? []) {
        if (member.nodeId !== identity.nodeId && coordination.monitor.isAlive(member.nodeId) !== true) {
          // Most nodes without a lease are down.
          peers.sendAddressHint(member, self().host).catch(() => {});
        }
      }
    });
  }

  receive(host: string): void {
    if (host.length > maxHostLength) {
      return;
    }
    this.#hosts = [...this.#hosts.filter((known) => known !== host), host].slice(-maxHosts);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
