import { randomUUID } from 'node:crypto';
import { renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { serverCommand } from '../server-process.ts';

const preload = fileURLToPath(new URL('faulty-disk.cjs', import.meta.url));

/** The reason to skip a test that needs a `FaultyDisk`, or false. */
export const faultyDiskMissing = process.platform !== 'linux' && 'needs /proc';

export interface DiskFault {
  /** The database whose log is affected. */
  readonly database: string;
  readonly call: 'fdatasyncSync' | 'writeSync';
  /** Number of these calls that still succeed. Default 0. */
  readonly afterCalls?: number;
  /** `hang` blocks the thread until `repair`; `kill` ends the process before the call. */
  readonly effect: 'hang' | 'kill' | 'full';
}

/** Lets the transaction log of one server fail at a chosen call. */
export class FaultyDisk {
  readonly #file: string;

  constructor(folder: string) {
    this.#file = path.join(folder, `disk-fault-${randomUUID()}.json`);
  }

  /** Starts a server with this disk. */
  get serverCommand(): string[] {
    const [node = '', ...rest] = serverCommand;
    return ['env', `QUORATE_TEST_DISK_FAULT=${this.#file}`, node, '--require', preload, ...rest];
  }

  set(fault: DiskFault): void {
    writeFileSync(`${this.#file}.new`, JSON.stringify({ ...fault, id: randomUUID() }));
    renameSync(`${this.#file}.new`, this.#file);
  }

  repair(): void {
    rmSync(this.#file, { force: true });
  }
}
