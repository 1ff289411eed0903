import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { until } from '../../until.ts';

/** Named messages between two processes. They are files, because the gate does not hold those. */
export class Mailbox {
  readonly folder: string;

  constructor(folder: string) {
    this.folder = folder;
  }

  post(name: string, value: unknown = true): void {
    const file = path.join(this.folder, name);
    mkdirSync(this.folder, { recursive: true });
    writeFileSync(`${file}.new`, JSON.stringify(value));
    renameSync(`${file}.new`, file);
  }

  has(name: string): boolean {
    return existsSync(path.join(this.folder, name));
  }

  /** Waits for a message, until the signal aborts. */
  async receive<Value>(name: string, signal?: AbortSignal): Promise<Value> {
    await until(`the message "${name}" arrives`, () => {
      signal?.throwIfAborted();
      return this.has(name);
    });
    return JSON.parse(readFileSync(path.join(this.folder, name), 'utf8'));
  }
}
