import type { KeyOrder } from '../nodes/item-table.ts';
import type { Report } from './report.ts';

export interface BenchmarkOptions {
  /** How often each contestant runs. */
  readonly rounds: number;
  /** How long it runs each time. */
  readonly seconds: number;
  /** Size of the databases of those that copy, compare or keep large ones. */
  readonly megabytes: number;
  /** How many `tenants`, `cluster`, `placement`, `migrate` and `soak` have. */
  readonly databases: number;
  /** How many of them `cluster` keeps open. */
  readonly open: number | undefined;
  /** The phases of `cluster`, the steps of `large`, the workloads of `apps` or the setups of `soak` that run; all if undefined. */
  readonly phases: readonly string[] | undefined;
  /** Whether the nodes of `cluster` and `placement` write CPU profiles. */
  readonly isProfiled: boolean;
  readonly keys: KeyOrder;
  /** Milliseconds that `apps` adds to each fsync, and to each round trip of a client. */
  readonly fsyncMs?: number | undefined;
  readonly networkMs?: number | undefined;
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
  readonly megabytes?: number;
  run(options: BenchmarkOptions): Promise<void>;
}

/** Runs a benchmark and prints its figures, also those that it has measured before a failure. After a failure, the process exits with 1. */
export async function runAndReport(benchmark: Benchmark, options: BenchmarkOptions): Promise<void> {
  const { report } = options;
  // A load generator or a peer can also fail outside of the promise that `run` returns.
  const uncaught = new Promise<never>((_, reject) => process.once('uncaughtException', reject));
  await report.attempt('the benchmark has stopped', () => Promise.race([benchmark.run(options), uncaught]));
  process.removeAllListeners('uncaughtException');
  report.finish();
  if (report.hasFailed) {
    // A failed part may have left servers behind, which would keep this process alive. Its exit ends them.
    process.exit(1);
  }
}
