/** Public interface of the `backup` layer: continuous backups of databases to folders and S3 buckets, and restores. */

export { listBackups, openBackup, type StoredBackup } from './backup-list.ts';
export { originFrom } from './backup-origin.ts';
export { BackupReader, type ReaderOptions } from './backup-reader.ts';
export { BackupUploader, StandbyBackup } from './backup-uploader.ts';
export { type VerifyProgress, type VerifyReport, verifyBackup } from './backup-verification.ts';
export { addBaseline, awaitUpload, type BaselineOptions, baselineState, hasBaseline } from './baseline.ts';
export { withRestoreCommand } from './broken-chain.ts';
export { catchUpWithBackup } from './catch-up.ts';
export { uploadClosedLog } from './closed-log.ts';
export { type CurrentBackup, findCurrentBackups } from './current-backups.ts';
export {
  type BackupId,
  type Deletion,
  DeletionRecords,
  deletionSchema,
  deletionsFolder,
  neverMs,
} from './deletion-record.ts';
export { markAsDemoted } from './demotion.ts';
export { recordDeparture } from './departure-record.ts';
export type { LogRun, Manifest, NewestContent, PartRange, StoredLog, StoredSnapshot } from './objects.ts';
export { padded } from './objects.ts';
export { openObjectStore } from './open-store.ts';
export { RequestMeter, type RequestRates } from './request-meter.ts';
export { RequestTimeouts } from './request-timeouts.ts';
export { type RestoreOptions, type RestoreProgress, type RestoreReport, restoreDatabase } from './restore.ts';
export { RetentionClock } from './retention-clock.ts';
export { readKeyFile, seal, unseal } from './sealed-object.ts';
export { Budget } from './store-limits.ts';
export { probeStore } from './store-probe.ts';
export { addTestRecord, type BackupTest, readTestRecord, type TestRecord, testRecordSchema } from './test-record.ts';
export { unknownTime } from './time-search.ts';
export type {
  BackupAccess,
  BackupSettings,
  BackupSource,
  BackupState,
  BackupStatus,
  BackupTransaction,
  BackupUploaderOptions,
  ObjectStore,
  RestorableRange,
  RestorePlan,
  RestorePoint,
  Sealer,
  SealOptions,
  StoredObject,
} from './types.ts';
export { type BackupDoubt, type BackupSpan, findUnrelated } from './unrelated-backups.ts';
export { addZoneRule, readZoneRule } from './zone-record.ts';
