import {
  backupOptions,
  bucketOptions,
  bucketWriteWaitMs,
  clusterOptions,
  coordinatorOptions,
  databaseLimitOptions,
  type GivenOptions,
  hranaOptions,
  nodeLimitOptions,
  type OptionDeclarations,
  type OptionReport,
  type OptionValues,
  refuseIgnoredServerSettings,
  replicationLimitOptions,
  securityOptions,
  type serverOptions,
  tlsOptions,
  tracingOptions,
} from '../config/interface.ts';
import type { ServerOptions } from './server.ts';

type Values = OptionValues<typeof serverOptions>;

function pick<D extends OptionDeclarations>(values: Values, group: D): OptionValues<D> {
  const entries = Object.keys(group).map((key) => [key, values[key as keyof Values]]);
  return Object.fromEntries(entries) as OptionValues<D>;
}

interface Given extends GivenOptions<typeof serverOptions> {
  readonly report: readonly OptionReport[];
}

/** The options of `quorate server`, for `Server.start`. @throws QuorateError INVALID_ARGUMENT for one that would be ignored */
export function serverOptionsOf({ values, given, report }: Given): ServerOptions {
  refuseIgnoredServerSettings({ report });
  const hasBucketDefault = values.coordinator === 'bucket' && !given.has('groupWriteWaitMs');
  const groupWriteWaitMs = hasBucketDefault ? bucketWriteWaitMs(values.bucketLeaseMs) : values.groupWriteWaitMs;
  return {
    directory: values.dir,
    name: values.nodeName,
    host: values.address,
    port: values.port,
    httpPort: values.httpPort,
    httpDatabase: values.httpDatabase,
    transactionMode: values.transactionMode,
    adminPassword: values.adminPassword,
    cluster: {
      ...pick(values, clusterOptions),
      ...pick(values, coordinatorOptions),
      ...pick(values, bucketOptions),
      allowPlainText: values.allowPlainText,
    },
    backup: pick(values, backupOptions),
    security: pick(values, securityOptions),
    tls: pick(values, tlsOptions),
    replication: {
      enabled: values.replicationEnabled,
      host: values.replicationPrimaryHost,
      port: given.has('replicationPrimaryPort') ? values.replicationPrimaryPort : undefined,
      database: values.replicationPrimaryDatabase,
      username: values.replicationPrimaryUsername,
      password: values.replicationPrimaryPassword,
      include: values.replicationInclude,
      exclude: values.replicationExclude,
      discoveryIntervalMs: values.replicationDiscoveryIntervalMs,
    },
    limits: { ...pick(values, nodeLimitOptions), groupWriteWaitMs },
    hrana: pick(values, hranaOptions),
    tracing: pick(values, tracingOptions),
    databaseLimits: pick(values, databaseLimitOptions),
    replicationLimits: pick(values, replicationLimitOptions),
    settings: report,
  };
}
