import type { BackupChain } from './backup-chain.ts';
import type { RetentionClock } from './retention-clock.ts';
import type { BackupUploaderOptions } from './types.ts';

/**
 * The earliest moment that the next manifest must keep restorable, in milliseconds since 1970. A replica keeps everything in a backup that
 * a primary has written, because it does not know the retention of that primary.
 */
export function retentionStartMs(
  { manifest }: BackupChain,
  clock: RetentionClock,
  { settings, store, mayShareTarget }: Pick<BackupUploaderOptions, 'settings' | 'store' | 'mayShareTarget'>,
): number {
  const isLeftToPrimary = mayShareTarget?.() === true && manifest !== undefined && manifest.isOfReplica !== true;
  return isLeftToPrimary ? 0 : clock.cutoffMs(settings.retentionMs, store.clockMs);
}
