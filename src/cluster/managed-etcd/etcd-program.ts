/** The interface through which a node starts etcd processes and talks to them, so that a simulation can replace the real program. */
import type { Runtime } from '../../runtime/interface.ts';
import type { EtcdAddress } from '../etcd-session.ts';
import { EtcdAdministration } from './etcd-administration.ts';
import { EtcdProcess, type EtcdProcessOptions, installedEtcdVersion } from './etcd-process.ts';
import { askClusterVersion } from './etcd-version.ts';
import { restoreData } from './restored-data.ts';

/** The public part of `EtcdProcess`. */
export type RunningEtcd = Pick<EtcdProcess, keyof EtcdProcess>;

/** The public part of `EtcdAdministration`. */
export type EtcdAdminClient = Pick<EtcdAdministration, keyof EtcdAdministration>;

/** See the top of this file. */
export interface EtcdProgram {
  readonly version: typeof installedEtcdVersion;
  readonly askClusterVersion: typeof askClusterVersion;
  readonly restoreData: typeof restoreData;
  start(options: EtcdProcessOptions, runtime: Runtime): RunningEtcd;
  /** @param addresses of the members that answer for the whole cluster */
  createAdminClient(addresses: () => readonly EtcdAddress[], runtime: Runtime): EtcdAdminClient;
}

/** The etcd that is installed on this machine. */
export const installedProgram: EtcdProgram = {
  version: installedEtcdVersion,
  askClusterVersion,
  restoreData,
  start: (options, runtime) => EtcdProcess.start(options, runtime),
  createAdminClient: (addresses, runtime) => new EtcdAdministration(addresses, runtime),
};
