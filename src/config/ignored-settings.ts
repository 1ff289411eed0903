/**
 * Refuses settings for replicas, backups and coordinators that would have no effect. A node that ignored them would be a second primary, or
 * run without the backup or the failover that its operator expects.
 */
import { QuorateError } from '../errors/interface.ts';
import { type OptionReport, type OptionSources, parseOptions } from './parse-options.ts';
import { delayOptions, syncOptions } from './server-options.ts';

interface Settings {
  readonly report: readonly OptionReport[];
}

/**
 * Refuses the first given setting whose name matches.
 * @param condition completes "SETTING has no effect …"
 * @throws QuorateError INVALID_ARGUMENT
 */
export function refuseSettings({ report }: Settings, names: RegExp, condition: string, hint: string): void {
  const setting = report.find(({ flag, source }) => names.test(flag) && source !== 'default');
  if (setting !== undefined) {
    const { flag, source } = setting;
    const name = source.startsWith('--') || source.startsWith('QUORATE_') ? source : `"${flag}" in ${source}`;
    throw new QuorateError('INVALID_ARGUMENT', `${name} has no effect ${condition}`, {
      hint,
      details: { option: flag },
    });
  }
}

/**
 * Refuses variables that only the commands for one database read. A node that ignored them would seem to have a delayed replica, or
 * writes that wait for one.
 * @throws as above
 */
export function refuseDatabaseVariables(sources: Pick<OptionSources, 'env' | 'files'>): void {
  const settings = parseOptions({ ...delayOptions, ...syncOptions }, sources);
  const hint = 'Remove the variable, and give its flag to: quorate database update NAME';
  refuseSettings(settings, /^replication-(delay$|snapshot-schedule$|sync-)/, 'on a whole node', hint);
}

function givenValue({ report }: Settings, name: string): string | undefined {
  return report.find(({ flag, source }) => flag === name && source !== 'default')?.value;
}

/** Refuses the settings of backups without their place. `backup-to=none` says that none is wanted. @throws as above */
export function refuseBackupSettings(settings: Settings): void {
  if (givenValue(settings, 'backup-to') === undefined) {
    // A key also serves to read the backups from which replicas are seeded.
    const names = givenValue(settings, 'seed-from') === undefined ? /^backup-/ : /^backup-(?!key-file$)/;
    const hint = 'Set backup-to. If the node as a whole needs no backup, set it to none.';
    refuseSettings(settings, names, 'without backup-to', hint);
  }
}

/**
 * Refuses the settings of a bucket unless a coordinator was chosen. `bucket-must-exist` is allowed, because one value serves all programs
 * of an environment, with or without a bucket.
 * @throws as above
 */
export function refuseBucketSettings(settings: Settings): void {
  if (givenValue(settings, 'coordinator') === undefined) {
    const hint = 'Set coordinator to bucket. To run without one, set it to none, or remove the setting.';
    refuseSettings(settings, /^bucket-(?!must-exist$)/, 'without the coordinator bucket', hint);
  }
}

/** Checks the settings of a server. `replication-enabled=false` and `coordinator=none` turn the others off on purpose. @throws as above */
export function refuseIgnoredServerSettings(settings: Settings): void {
  refuseBackupSettings(settings);
  refuseBucketSettings(settings);
  if (givenValue(settings, 'replication-enabled') === undefined) {
    const hint =
      'For a replica, add --replication-enabled, and start with an empty --dir. For a primary, remove the setting.';
    refuseSettings(settings, /^replication-(primary-|include$|exclude$)/, 'without --replication-enabled', hint);
  }
  const coordinator = givenValue(settings, 'coordinator');
  // A managed cluster may still have the settings of the coordinator that it has moved from.
  if (coordinator === 'none' || coordinator === 'managed') {
    return;
  }
  if (coordinator !== 'etcd') {
    const names = /^etcd-(endpoints|username|password|ca|cert|key|prefix)$/;
    refuseSettings(settings, names, 'without --coordinator etcd', 'Add that option, or remove the setting.');
  }
  if (coordinator !== 'local') {
    refuseSettings(
      settings,
      /^coordinator-dir$/,
      'without --coordinator local',
      'Add that option, or remove the setting.',
    );
  }
}
