import {
  bucketOptions,
  clusterOptions,
  coordinatorOptions,
  databaseLimitOptions,
  nodeLimitOptions,
  parseOptions,
  replicationLimitOptions,
  securityOptions,
  tlsOptions,
} from '../src/config/interface.ts';
import { noReplication } from '../src/node/interface.ts';
import { nodeFileSystem as files } from '../src/runtime/interface.ts';

/** What `Node.open` needs besides a folder, without files and variables of this machine. */
export const nodeDefaults = {
  replication: noReplication,
  security: parseOptions(securityOptions, { files }).values,
  tls: parseOptions(tlsOptions, { files }).values,
  limits: parseOptions(nodeLimitOptions, { files }).values,
  databaseLimits: parseOptions(databaseLimitOptions, { files }).values,
  replicationLimits: parseOptions(replicationLimitOptions, { files }).values,
} as const;

/** Settings of a cluster, for its nodes; the secret is missing. */
export const clusterDefaults = {
  ...parseOptions({ ...clusterOptions, ...coordinatorOptions, ...bucketOptions }, { files }).values,
  allowPlainText: false,
} as const;
