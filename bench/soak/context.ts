import type { ElectionHistory } from './election-history.ts';
import type { Setup, SetupOptions } from './setup.ts';
import type { Workload } from './workload.ts';

/** What the parts of one setup's soak share. */
export interface Soak extends SetupOptions {
  readonly setup: Setup;
  readonly workload: Workload;
  readonly elections: ElectionHistory;
  readonly print: (line: string) => void;
  /** Runs a step that may return problems. These, or its error, fail the benchmark, but later steps still run. */
  readonly check: (step: string, run: () => Promise<readonly string[]> | Promise<void>) => Promise<void>;
}
