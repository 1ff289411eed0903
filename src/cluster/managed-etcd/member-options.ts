/**
 * The options of the etcd server (member) that a node runs itself, and the addresses, paths and command-line flags that follow from them.
 */
import net from 'node:net';
import path from 'node:path';
import type { Runtime } from '../../runtime/interface.ts';
import { type ConnectionSecurity, isLoopback, ownAddresses } from '../../tls/interface.ts';
import type { EtcdAddress } from '../etcd-session.ts';
import { type EtcdProgram, installedProgram } from './etcd-program.ts';
import type { EtcdInvitation, MemberFile } from './member-file.ts';
import type { ClusterNodeState } from './member-seats.ts';

export interface ManagedEtcdOptions {
  /** Folder for the data of the member, and for what this node knows about the others. */
  readonly directory: string;
  /** Name of the node; unique in the cluster. */
  readonly name: string;
  /** Address at which other nodes reach this one. */
  readonly host: string;
  /** Ports for clients and for the other members. */
  readonly clientPort: number;
  readonly peerPort: number;
  /**
   * Paths of PEM files. The certificate is for `host`, as a server and as a client. New connections use replaced files, but another
   * authority needs a restart.
   */
  readonly tls: { readonly authority: string; readonly certificate: string; readonly key: string };
  /** What to do without data: found a cluster, or join one. Stored, and ignored once there is data. */
  readonly begin?: { readonly found: true } | EtcdInvitation | undefined;
  /** Maximum number of members. Default 3. */
  readonly maxVoters?: 3 | 5 | undefined;
  /** Maximum size of etcd's data in bytes. Default 2 GiB. */
  readonly quotaBytes?: number | undefined;
  /** Whether the node belongs to the cluster now. If so, and it runs no member, it fills a vacancy in etcd. Default: never. */
  readonly belongsToCluster?: (() => boolean | Promise<boolean>) | undefined;
  /** The cluster of nodes, once the node has joined it. Any of its hosts may run a member of which this node does not know. */
  readonly cluster?: (() => { readonly id: string; readonly hosts: readonly string[] } | undefined) | undefined;
  /** Hosts that other nodes have named as their own. They are searched only while no known member answers. */
  readonly hintedHosts?: (() => readonly string[]) | undefined;
  /** The nodes of a cluster that spreads its databases, so that drained ones hand over their votes. Default: none. */
  readonly nodes?: (() => readonly ClusterNodeState[]) | undefined;
  /** Cancels `open`, which then throws CANCELLED. */
  readonly signal?: AbortSignal | undefined;
  /** Default: the installed etcd. */
  readonly program?: EtcdProgram | undefined;
}

export function programOf({ program = installedProgram }: ManagedEtcdOptions): EtcdProgram {
  return program;
}

const defaultQuotaBytes = 2 * 1024 ** 3;

/** @param begin how a member without data begins */
export function etcdFlagsOf(options: ManagedEtcdOptions, begin: NonNullable<MemberFile['content']>['begin']): string[] {
  const { directory, name, host, clientPort, peerPort, tls, quotaBytes = defaultQuotaBytes } = options;
  const isJoining = begin !== undefined && 'initialCluster' in begin;
  const peerUrl = urlOf(host, peerPort);
  const listening = listeningHost(host);
  return Object.entries({
    name,
    'data-dir': dataFolder(directory),
    'listen-client-urls': urlOf(listening, clientPort),
    'advertise-client-urls': urlOf(host, clientPort),
    'listen-peer-urls': urlOf(listening, peerPort),
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': isJoining ? begin.initialCluster : `${name}=${peerUrl}`,
    'initial-cluster-state': isJoining ? 'existing' : 'new',
    ...(begin !== undefined && 'token' in begin && { 'initial-cluster-token': begin.token }),
    // A joining member may replay the writes that have filled the others. With their quota, it would raise the alarm again, each time that it
    // is replaced, because etcd cannot defragment a learner.
    'quota-backend-bytes': isJoining ? 2 * quotaBytes : quotaBytes,
    // Quorate needs old revisions only briefly, to resume a watch or a paged read.
    'auto-compaction-mode': 'periodic',
    'auto-compaction-retention': '5m',
    // Entries of the Raft log kept in memory.
    'snapshot-count': 10_000,
    // Without pre-vote, a member that returns from a partition forces an election. It is the default only since etcd 3.5.
    'pre-vote': true,
    'client-cert-auth': true,
    'cert-file': tls.certificate,
    'key-file': tls.key,
    'trusted-ca-file': tls.authority,
    'peer-client-cert-auth': true,
    'peer-cert-file': tls.certificate,
    'peer-key-file': tls.key,
    'peer-trusted-ca-file': tls.authority,
    logger: 'zap',
    'log-level': 'warn',
  }).map(([flag, value]) => `--${flag}=${value}`);
}

export function dataFolder(directory: string): string {
  return path.join(directory, 'data');
}

export function addressOf(url: string, options: ManagedEtcdOptions): EtcdAddress {
  const { hostname, port } = new URL(url);
  return { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port), security: securityOf(options) };
}

export function securityOf({ tls }: ManagedEtcdOptions): ConnectionSecurity {
  return { kind: 'tls', caPath: tls.authority, certPath: tls.certificate, keyPath: tls.key };
}

export function urlOf(host: string, port: number): string {
  return `https://${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/**
 * Warns if this machine does not have the advertised address. After a move, the node would otherwise only report that it reaches nobody.
 */
export function warnIfAddressMissing(host: string, { logger }: Runtime): void {
  const own = ownAddresses().map(({ address }) => address);
  if (net.isIP(host) !== 0 && !isLoopback(host) && own.length > 0 && !own.includes(host)) {
    const hint =
      'If it has moved, change advertise-address in the config file. Behind a forwarded port, this is as it should be.';
    logger.warn({ own, hint }, `this machine does not have the address ${host}, at which others look for it`);
  }
}

/** Listens on the address itself if this machine has it, and otherwise, such as behind a name or a container's port, on all. */
export function listeningHost(host: string): string {
  return isLoopback(host) || ownAddresses().some(({ address }) => address === host) ? host : '0.0.0.0';
}
