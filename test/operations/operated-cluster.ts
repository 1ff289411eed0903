import type { Assessment } from '../../src/node/interface.ts';
import type { EtcdMember } from '../../src/proto/interface.ts';

export const machineNames = ['one', 'two', 'three', 'four', 'five'] as const;

export type MachineName = (typeof machineNames)[number];

/** The part of `quorate status --json` that is looked at. */
export interface Status extends Pick<Assessment, 'outlook' | 'failures' | 'problems' | 'advice' | 'nodes'> {
  readonly etcd: readonly Pick<EtcdMember, 'name' | 'role' | 'healthy'>[];
}

/** What a command says that may have lost writes. */
export interface LossReport {
  readonly mayLoseWrites: readonly string[];
}

/**
 * The machines of a cluster with a managed etcd, simulated or real. Commands reject with the error of Quorate. The database `shop` has a
 * table of numbered rows.
 */
export interface OperatedCluster {
  nowMs(): number;
  sleep(delayMs: number): Promise<void>;
  /** Records what happens, for a seed that fails. */
  trace(what: string): void;

  /** `cluster create`, and the database `shop`. */
  create(name: MachineName): Promise<void>;
  /** `cluster token` on one machine, and `cluster join --prepare-only` in an empty folder of another. */
  admit(name: MachineName, through: MachineName): Promise<void>;
  /** Resolves when the server is ready, or has tried for a while: one that joins may wait for the others. */
  start(name: MachineName): Promise<void>;
  stop(name: MachineName, how: 'orderly' | 'kill'): Promise<void>;

  /** These are for a machine that is stopped. An image has the address that the machine had then. */
  move(name: MachineName): void;
  loseDisk(name: MachineName): void;
  takeImage(name: MachineName): void;
  restoreImage(name: MachineName): void;
  damageEtcd(name: MachineName): void;
  recover(name: MachineName): Promise<LossReport>;

  status(name: MachineName): Promise<Status>;
  remove(through: MachineName, name: string, options: { readonly force: boolean }): Promise<LossReport>;
  forceFailover(through: MachineName, database: string, to: string): Promise<void>;

  write(name: MachineName, row: number): Promise<void>;
  /** Of the machine's own copy. */
  rows(name: MachineName): Promise<readonly number[]>;
  /** The content of all files in which the machine has saved transactions of `shop`. */
  savedText(name: MachineName): string;
}
