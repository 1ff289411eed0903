/** Determines the address under which other nodes and clients reach this node, which can differ from the address that it listens on. */
import { createSocket } from 'node:dgram';
import { isIPv6 } from 'node:net';
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';
import { etcdAddresses } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { isLoopback } from '../../../tls/interface.ts';
import type { NodeAddress } from './follow-settings.ts';
import type { ClusterSettings } from './node-options.ts';

/**
 * The address with which this machine reaches etcd, whose network the nodes share.
 * @param host `0.0.0.0` or `::`
 * @throws QuorateError INVALID_ARGUMENT if there is no such address
 */
export async function addressTowardsEtcd(host: string, settings: ClusterSettings): Promise<string> {
  for (const etcd of etcdAddresses(settings)) {
    const source = await sourceAddress(etcd.host).catch(() => undefined);
    if (source !== undefined && !isLoopback(source) && (host === '::' || !isIPv6(source))) {
      return source;
    }
  }
  throw new QuorateError('INVALID_ARGUMENT', `the address ${host} does not tell other machines how to reach this one`, {
    hint: 'Set --advertise-address to the name or address of this machine.',
  });
}

/** The first IPv4 address that is no loopback address; without one, the first such IPv6 address that works beyond its link. */
export function firstAddress(
  host: string,
  addresses: readonly (Pick<NetworkInterfaceInfo, 'address' | 'family' | 'internal'> | undefined)[] = Object.values(
    networkInterfaces(),
  ).flat(),
): string | undefined {
  const external = addresses.filter((one) => one?.internal === false);
  const ipv4 = external.find((one) => one?.family === 'IPv4');
  const ipv6 = external.find((one) => one?.family === 'IPv6' && !/^fe[89ab]/i.test(one.address));
  // A socket on 0.0.0.0 accepts no IPv6 connections.
  return (ipv4 ?? (host === '::' ? ipv6 : undefined))?.address;
}

/** The address of this machine that the system uses for connections to a host. Sends nothing: connecting a UDP socket only selects a route. */
async function sourceAddress(host: string): Promise<string> {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4');
  try {
    await new Promise<void>((resolve, reject) => {
      socket.once('error', reject);
      socket.connect(9, host, resolve);
    });
    return socket.address().address;
  } finally {
    socket.close();
  }
}

/** HTTP address of a node for clients. `advertisedHost` replaces the host that the node listens on. */
export function httpUrlOf(
  { host, port }: NodeAddress,
  { advertisedHost, isSecure }: { readonly advertisedHost: string | undefined; readonly isSecure: boolean },
): string {
  const name = advertisedHost ?? host;
  return `${isSecure ? 'https' : 'http'}://${name.includes(':') ? `[${name}]` : name}:${port}`;
}
