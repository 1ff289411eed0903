/**
 * The node of a multi-primary member also has an ordinary replica of the hub, from which the member pulls changed rows. This file keeps
 * that replica connected when the node that it follows fails.
 */
import path from 'node:path';
import * as v from 'valibot';
import type { Database } from '../../../database/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import { type Backoff, createBackoff, OptionalFile, type Runtime } from '../../../runtime/interface.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import type { OtherDatabase } from '../services/node-services.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';

/** How long the node of the hub must be unreachable before another one is tried, and the longest time between two attempts. */
const defaultSwitchDelayMs = 3_000;
const maxSwitchDelayMs = 60_000;

const addressesSchema = v.array(v.object({ host: v.string(), port: v.number() }));

/** Keeps the addresses of the hub's nodes across restarts, in the folder of the member's database. */
export function hubNodesFile(
  runtime: Runtime,
  { directory }: Pick<Database, 'directory'>,
): OptionalFile<readonly NodeAddress[]> {
  const parse = (value: unknown) => v.parse(addressesSchema, value);
  return new OptionalFile({
    runtime,
    path: path.join(directory, 'hub-nodes.json'),
    parse,
    subject: 'the nodes of the hub',
  });
}

export interface HubNodesOptions {
  /** The replica of the hub on this node. */
  readonly hub: () => OtherDatabase | undefined;
  readonly upstreams: Pick<UpstreamClients, 'use'>;
  readonly runtime: Runtime;
  readonly file: ReturnType<typeof hubNodesFile>;
  /** How long its node must be unreachable before another one is tried, in milliseconds. Default 3000. */
  readonly switchDelayMs?: number | undefined;
}

/**
 * Tracks the nodes of the hub's group. When the node that the hub's replica follows is unreachable, it points the replica at the next one.
 */
export class HubNodes {
  readonly #options: HubNodesOptions;
  readonly #backoff: Backoff;
  #addresses: readonly NodeAddress[];
  #areAddressesCurrent = false;
  /** When another node is tried, by the monotonic clock; undefined while the node is reachable. */
  #switchAtMs: number | undefined;

  constructor(options: HubNodesOptions) {
    const { runtime, file, switchDelayMs = defaultSwitchDelayMs } = options;
    this.#options = options;
    this.#addresses = file.read() ?? [];
    this.#backoff = createBackoff(runtime.random, switchDelayMs, maxSwitchDelayMs);
  }

  /** The addresses of the hub's nodes; empty unless the hub has a group. */
  get addresses(): readonly NodeAddress[] {
    return this.#addresses;
  }

  /** Call this when the hub may have other nodes than before. */
  changed(): void {
    this.#areAddressesCurrent = false;
  }

  /** Refreshes the addresses while the hub is reachable, and switches to another node while it is not. Call this regularly. */
  async check(): Promise<void> {
    const hub = this.#options.hub();
    const status = hub?.replicatorStatus;
    if (hub?.openDatabase === undefined || status === undefined) {
      return;
    }
    if (isInContactWithUpstream(status)) {
      this.#switchAtMs = undefined;
      this.#backoff.reset();
      if (!this.#areAddressesCurrent) {
        await this.#discoverNodes(hub.openDatabase);
      }
      return;
    }
    const code = status.state === 'backing-off' ? status.lastError?.code : undefined;
    if (code === 'UNAVAILABLE' && this.#isSwitchDue()) {
      await this.#switchUpstream(hub);
    } else if (code === 'WRONG_ROLE' && this.#isSwitchDue()) {
      // The database is on other nodes of a cluster, perhaps on none of the known ones. The followed node can name them.
      this.#postponeSwitch();
      await this.#discoverNodes(hub.openDatabase);
      await this.#switchUpstream(hub);
    }
  }

  async #discoverNodes(hub: Database): Promise<void> {
    // Asks the node that the replica follows for its group. Witnesses only vote and have no data, so they are left out.
    const groups = await this.#options.upstreams.use(hub, (client, name) => client.groups.list(name).catch(() => []));
    const groupMembers = groups.flatMap((group) => group.members).filter(({ witness }) => !witness);
    const { upstream } = hub.settings.replication;
    // The configured address may be another name for a node of the group, and the only one that works from here.
    const configured = upstream === undefined || groupMembers.length === 0 ? [] : [upstream];
    const found = [...configured, ...groupMembers].map(({ host, port }) => ({ host, port }));
    const addresses = found.filter((one, i) => found.findIndex((other) => isSameAddress(one, other)) === i);
    this.#areAddressesCurrent = true;
    if (
      addresses.length !== this.#addresses.length ||
      !addresses.every((one) => this.#addresses.some((other) => isSameAddress(one, other)))
    ) {
      this.#addresses = addresses;
      this.#options.file.write(addresses);
    }
  }

  #isSwitchDue(): boolean {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    this.#switchAtMs ??= nowMs + this.#backoff.nextDelayMs();
    return nowMs >= this.#switchAtMs;
  }

  #postponeSwitch(): void {
    this.#switchAtMs = this.#options.runtime.clock.monotonicMs() + this.#backoff.nextDelayMs();
  }

  async #switchUpstream(hub: OtherDatabase): Promise<void> {
    const { upstream } = hub.openDatabase?.settings.replication ?? {};
    if (upstream === undefined || this.#addresses.length < 2) {
      return;
    }
    this.#postponeSwitch();
    const next =
      this.#addresses[(this.#addresses.findIndex((one) => isSameAddress(one, upstream)) + 1) % this.#addresses.length];
    await hub.update(({ replication, ...settings }) => ({
      ...settings,
      replication: { ...replication, upstream: { ...upstream, ...next } },
    }));
  }
}

function isSameAddress(one: NodeAddress, other: NodeAddress): boolean {
  return one.host === other.host && one.port === other.port;
}
