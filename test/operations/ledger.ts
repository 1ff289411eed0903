import type { Fleet } from './fleet.ts';
import type { LossReport, MachineName } from './operated-cluster.ts';

/** Milliseconds after which writes count as stopped, and between two attempts. An election of etcd and one of a group fit in. */
const writeLimitMs = 15_000;
const retryMs = 500;

/** The text of a row, by which it is found in a file. */
export function rowText(row: number): string {
  return `row-${row}.`;
}

/** The writes that were acknowledged, and whether the cluster may have lost any. */
export class Ledger {
  readonly #fleet: Fleet;
  #acknowledged: readonly number[] = [];
  #lastRow = 0;
  /** Why writes may be missing; undefined while status has promised that none would be. */
  #excuse: string | undefined;
  /** Whether a command has said so, or nobody could know. */
  #wasWarned = false;
  /** The rows of removed machines that they have not saved. */
  #unsaved: readonly number[] = [];
  #diskLosses = 0;
  #recoveries = 0;
  lostRows = 0;
  savedRows = 0;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
  }

  /** Tries machines in turn until one acknowledges a new row, or the time is over. */
  async write(names: readonly MachineName[], limitMs = writeLimitMs): Promise<boolean> {
    const { cluster } = this.#fleet;
    const endMs = cluster.nowMs() + limitMs;
    for (let attempt = 0; names.length > 0 && cluster.nowMs() < endMs; attempt += 1) {
      this.#lastRow += 1;
      const row = this.#lastRow;
      const name = names[attempt % names.length] as MachineName;
      try {
        await cluster.write(name, row);
        cluster.trace(`${name} acknowledges row ${row}`);
        this.#acknowledged = [...this.#acknowledged, row];
        return true;
      } catch {
        await cluster.sleep(retryMs);
      }
    }
    return false;
  }

  /** Call this for a fault that status has not promised to survive. */
  excuse(reason: string): void {
    this.#excuse = reason;
  }

  /** Call this with what a command has reported, or without a report if the manual names the risk. */
  warn(report?: LossReport): void {
    this.#wasWarned ||= report?.mayLoseWrites.includes('shop') ?? true;
  }

  /** Call this with what a recovery has reported. */
  recovered(report: LossReport): void {
    this.#recoveries += 1;
    this.warn(report);
  }

  /** Call this before the folder of a removed machine is given up. */
  async retire(name: MachineName): Promise<void> {
    const { cluster } = this.#fleet;
    const saved = cluster.savedText(name);
    const rows = await cluster.rows(name);
    this.savedRows += rows.filter((row) => saved.includes(rowText(row))).length;
    this.#unsaved = [...this.#unsaved, ...rows.filter((row) => !saved.includes(rowText(row)))];
  }

  /** Compares the rows of a healthy cluster with the acknowledged ones, and begins a new account. */
  async audit(): Promise<void> {
    const present = await this.#equalRows();
    const missing = this.#acknowledged.filter((row) => !present.includes(row));
    if (missing.length > 0 && (this.#excuse === undefined || !this.#wasWarned)) {
      const reason = this.#excuse === undefined ? 'status said "nothing would be lost"' : 'no command said so';
      throw new Error(`${reason}, but acknowledged rows are lost: ${missing.join(', ')}`);
    }
    const unsaved = missing.filter((row) => this.#unsaved.includes(row));
    if (unsaved.length > 0 && !this.#hasLostAgain) {
      throw new Error(`a removed machine has not saved rows that only it had: ${unsaved.join(', ')}`);
    }
    this.lostRows += missing.length;
    this.#acknowledged = present;
    this.#excuse = undefined;
    this.#wasWarned = false;
    this.#unsaved = [];
    this.#diskLosses = 0;
    this.#recoveries = 0;
  }

  /** Call this when a disk loses data. Returns how often that has happened since the last audit. */
  countDiskLoss(): number {
    this.#diskLosses += 1;
    return this.#diskLosses;
  }

  /** The cluster may have had the rows of a removed machine when that one compared, and lost them later. */
  get #hasLostAgain(): boolean {
    return this.#diskLosses > 1 || (this.#diskLosses > 0 && this.#recoveries > 1);
  }

  /** Waits until all machines have the same rows. */
  async #equalRows(): Promise<readonly number[]> {
    const { cluster } = this.#fleet;
    const endMs = cluster.nowMs() + writeLimitMs;
    for (;;) {
      const all = await Promise.all(this.#fleet.named('running').map((name) => cluster.rows(name)));
      if (new Set(all.map(String)).size === 1) {
        return all[0] ?? [];
      }
      if (cluster.nowMs() > endMs) {
        throw new Error(`the machines have different rows: ${JSON.stringify(all)}`);
      }
      await cluster.sleep(retryMs);
    }
  }
}
