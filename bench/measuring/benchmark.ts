import type { KeyOrder } from '../nodes/item-table.ts';
import type { Report } from './report.ts';

export interface BenchmarkOptions {
  /** How often each contestant runs. */
  readonly rounds: number;
  /** How long it runs each time. */
  readonly seconds: number;
  /** Size of the databases of those that copy, compare or keep large ones. */
  readonly megabytes: number;
  /** How many `tenants`, `cluster`, `placement` and `migrate` have. */
  readonly databases: number;
  /** How many of them `cluster` keeps open. */
  readonly open: number | undefined;
  /** The phases of `cluster` that run; all if undefined. */
  readonly phases: readonly string[] | undefined;
  /** Whether the nodes of `cluster` and `placement` write CPU profiles. */
  readonly isProfiled: boolean;
  readonly keys: KeyOrder;
  /** An empty folder for everything that the benchmark writes; removed afterwards, unless `--keep` names it. */
  readonly directory: string;
  readonly report: Report;
}

/** Answers one question. */
export interface Benchmark {
  readonly question: string;
  readonly rounds: number;
  readonly seconds: number;
  readonly databases?: number;
  run(options: BenchmarkOptions): Promise<void>;
}
