/**
 * Public interface of the `config` layer: all options and limits.
 *
 * Each option is declared once. Its flag, variable, name in a config file, validation, help text and line in docs/options.md
 * derive from the declaration.
 */

export { addFlags, choicesOf, placeholderOf, readFlags } from './command-flags.ts';
export { type ConfigEntries, configEntries, type GivenOptions } from './config-entries.ts';
export {
  isRootDirectory,
  ownDatabaseName,
  ownDirectorySuffix,
  ownFileOf,
  processSocketFolder,
  reservedDatabaseNames,
  rootDatabaseName,
  rootDirectoryName,
} from './file-names.ts';
export { followingOptions } from './following-options.ts';
export { limitValues } from './given-limits.ts';
export {
  refuseBackupSettings,
  refuseBucketSettings,
  refuseDatabaseVariables,
  refuseIgnoredServerSettings,
  refuseSettings,
} from './ignored-settings.ts';
export {
  type DatabaseLimits,
  databaseLimitOptions,
  defaultDatabaseLimits,
  defaultMaxGroups,
  defaultReplicationLimits,
  type HranaLimits,
  hranaOptions,
  nodeLimitOptions,
  type ReplicationLimits,
  replicationLimitOptions,
} from './limit-options.ts';
export { manyDatabasesOptions, rolloutOptions } from './migration-options.ts';
export {
  defineOptions,
  formatOptionValue,
  type NamedOption,
  namedOptions,
  type OptionDeclaration,
  type OptionDeclarations,
  type OptionValue,
  type OptionValues,
  option,
  rangeOf,
} from './option.ts';
export {
  folderConfigName,
  type OptionReport,
  type OptionSources,
  type ParsedOptions,
  parseEntries,
  parseOptions,
} from './parse-options.ts';
export {
  backupOptions,
  bucketOptions,
  bucketWriteWaitMs,
  clusterOptions,
  coordinatorOptions,
  defaultPort,
  delayOptions,
  nodeOptions,
  replicationOptions,
  securityOptions,
  serverOptions,
  storedOptions,
  syncOptions,
  tlsOptions,
  tracingOptions,
  wholeServerOptions,
} from './server-options.ts';
export { formatBytes, formatDuration, parseBytes, parseDurationMs } from './units.ts';
