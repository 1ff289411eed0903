/** Turns the options of an application into those of its node. */
import path from 'node:path';
import {
  clusterOptions,
  coordinatorOptions,
  folderConfigName,
  parseOptions,
  securityOptions,
  serverOptions,
  tlsOptions,
} from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { advertisedAddress, type NodeOptions, noReplication } from '../node/interface.ts';
import { nodeFileSystem as files, type Logger } from '../runtime/interface.ts';
import { type ServerOptions, serverOptionsOf } from '../server/interface.ts';
import { type HostOptions, tlsSettings } from './node-options.ts';

/** The address of a node that is told to listen, but not where. */
export const defaultListenHost = '127.0.0.1';

export function nodeOptions(options: HostOptions): NodeOptions {
  const { directory, name, adminPassword, limits, tls, backup, requiredDatabase, hasOnlyReplicas } = options;
  return {
    requiredDatabase,
    hasOnlyReplicas,
    directory,
    host: options.listen && (options.listen.host ?? defaultListenHost),
    name,
    adminPassword,
    backup,
    security: parseOptions(securityOptions, { files }).values,
    tls: { ...parseOptions(tlsOptions, { files }).values, ...tlsSettings(tls) },
    replication: noReplication,
    followsGroups: true,
    limits,
    databaseLimits: limits,
    replicationLimits: limits,
  };
}

/** Undefined unless the coordinator is a bucket. */
export async function bucketCluster({ bucket, listen, tls }: HostOptions): Promise<NodeOptions['cluster']> {
  if (bucket === undefined) {
    return undefined;
  }
  const { values } = parseOptions({ ...clusterOptions, ...coordinatorOptions }, { files });
  const cluster = {
    ...values,
    ...bucket,
    coordinator: 'bucket' as const,
    allowPlainText: tls?.allowPlainText === true,
  };
  return { ...cluster, advertiseAddress: await advertisedAddress(listen?.host ?? '', cluster) };
}

/** The options of a node that belongs to a cluster, which its folder has; undefined for any other. */
export function memberOptions(
  { directory, replacedOptions, variables = {} }: HostOptions,
  logger: Logger,
): ServerOptions | undefined {
  const file = path.join(directory, folderConfigName);
  if (!files.existsSync(file)) {
    return undefined;
  }
  const parsed = parseOptions(serverOptions, { flags: new Map([['dir', directory]]), env: variables, files });
  if (parsed.values.coordinator === 'none') {
    return undefined;
  }
  if (replacedOptions.length > 0) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${file} has the options of this node, not: ${replacedOptions.join(', ')}`,
      {
        hint: 'Change them in this file, which quorate cluster has written; see docs/options.md.',
      },
    );
  }
  for (const warning of parsed.warnings) {
    logger.warn({}, warning);
  }
  return serverOptionsOf(parsed);
}
