/**
 * Public interface of the `runtime` layer: everything that a simulation replaces.
 *
 * Higher layers use time, timers, random numbers and files only through these interfaces. So a simulation can run a whole cluster
 * in one process and repeat it with the same seed. It replaces the network by `ReplicationTransport` in the replication layer.
 */

export { alertFields, isAlert } from './alerts.ts';
export { BackgroundWork, backgroundWork, maxWaitingJobs } from './background-work.ts';
export { BoundedCache } from './bounded-cache.ts';
export { unpooledCopy, unslicedCopy } from './compact-copies.ts';
export { type FastPath, fastPathsVariable, isFastPathOn } from './fast-paths.ts';
export { inheritOwner, inheritOwnerRecursively, withInheritedOwner } from './file-owners.ts';
export { findAbsentMount, hasHardLinks, isMountPoint, usersOfFile } from './file-users.ts';
export { folderIdentity, isSameFolder } from './folder-identity.ts';
export { FoldingLogger } from './folding-logger.ts';
export { HeldFile } from './held-file.ts';
export type { Hold } from './held-output/hold.ts';
export { holdNetworkOutput } from './held-output/network-hooks.ts';
export { durationBounds, Histogram, type HistogramCounts } from './histogram.ts';
export { allocateBuffer } from './large-buffers.ts';
export { LastExitListener } from './last-exit-listener.ts';
export {
  allocatedBytes,
  lowerThreadPriority,
  type Machine,
  machine,
  openFileBytes,
} from './machine.ts';
export { tryMeasuring } from './measurement.ts';
export {
  copyPermissions,
  type FileState,
  fileError,
  fileState,
  isCreatedSince,
  isReadableByOthers,
  isReadOnlyStorage,
  isWritable,
  makeSharedDirectory,
  nodeFileSystem,
  readDescriptorSync,
  realFilePath,
  refusesWrites,
  resolveLinks,
  ScratchFolder,
  sharedTemporaryFolder,
} from './node-file-system.ts';
export { createNodeRuntime, siblingModule } from './node-runtime.ts';
export { newOrderedId } from './ordered-ids.ts';
export { PendingRequests } from './pending-requests.ts';
export {
  acceptProcesses,
  connectProcess,
  innerLinks,
  isNetworkFolder,
  type ListeningProcess,
  type ProcessLink,
} from './process-links.ts';
export { warn, warnOnce } from './process-warnings.ts';
export { whenResolved } from './promise-listeners.ts';
export { BoundedQueue, countUsers, exceedsShare, hardFactor, MessageBatch, mapConcurrently, Slots } from './queues.ts';
export { type IssuedToken, SharedTokens } from './shared-tokens.ts';
export {
  createSeededRandom,
  type FaultPlan,
  type SimulatedFault,
  SimulatedFileSystem,
  type SimulatedOperation,
} from './simulation.ts';
export { SpareThreads } from './spare-threads.ts';
export {
  FileArchive,
  type FileArchiveEntry,
  latestVersion,
  missingSteps,
  newerFormat,
  OptionalFile,
  type StoredFormat,
  upgradeStored,
} from './stored-files.ts';
export { cachedByText } from './text-cache.ts';
export {
  isProcessSuspended,
  occupiedMs,
  systemThreadId,
  type ThreadActivity,
  type ThreadTimes,
  threadActivity,
  threadTimes,
} from './thread-activity.ts';
export { answerInTime, type Backoff, createBackoff, holdsInTime, inTime, isoTime, Schedule } from './time.ts';
export {
  type Clock,
  type FileHandle,
  type FileSystem,
  type Logger,
  nullLogger,
  type Random,
  type Runtime,
  type Timer,
  type Timers,
} from './types.ts';
export { freeUnusedMemory, noteClosedDatabase } from './unused-memory.ts';
export { mayUserRead, mayUserWrite } from './user-access.ts';
export { WebSocketFrames } from './web-socket-frames.ts';
