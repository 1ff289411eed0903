import { existsSync } from 'node:fs';
import path from 'node:path';
import { rootDatabaseName } from '../../src/config/interface.ts';
import { Slots } from '../../src/runtime/interface.ts';
import { sqliteFile } from '../../test/server-process.ts';
import { requireRows } from '../apps/drivers.ts';
import type { Operation } from '../apps/workloads.ts';
import { AppInstance } from './app-instance.ts';
import type { Setup, SetupOptions, StopSignal } from './setup.ts';
import type { AppRequest } from './tenant-app.ts';

const maxRunningRequests = 64;

/** The same as the default of `quorate/client`. It includes the wait in the queue. */
const requestTimeoutMs = 30_000;

/** Two instances of a web application on one bucket. All requests go to one of them, until it is stopped. */
export class BucketSetup implements Setup {
  readonly nodes: readonly AppInstance[];
  #active: AppInstance;
  readonly #slots = new Slots(maxRunningRequests);

  private constructor(options: SetupOptions) {
    this.#active = new AppInstance('one', options);
    this.nodes = [this.#active, new AppInstance('two', options)];
  }

  static async open(options: SetupOptions): Promise<Setup> {
    const setup = new BucketSetup(options);
    for (const node of setup.nodes) {
      await node.start();
    }
    return setup;
  }

  storedName(database: string): string {
    return rootDatabaseName(`${database}.db`);
  }

  dataDirectory(folder: string): string {
    return path.join(folder, 'quorate-files');
  }

  /** A standby keeps a new database in its data directory for about a second. */
  file(folder: string, database: string): string {
    const file = path.join(folder, `${database}.db`);
    return existsSync(file) ? file : sqliteFile(this.dataDirectory(folder), this.storedName(database));
  }

  /** Like a load balancer, this chooses the instance only when a request leaves the queue. */
  async #request(database: string, body: AppRequest): Promise<unknown> {
    const signal = AbortSignal.timeout(requestTimeoutMs);
    using _slot = await this.#slots.acquire();
    signal.throwIfAborted();
    return await this.#active.request(database, body, signal);
  }

  async create(database: string): Promise<void> {
    await this.#request(database, { kind: 'open' });
  }

  async release(database: string): Promise<void> {
    await this.#request(database, { kind: 'close' });
  }

  async migrate(databases: readonly string[]): Promise<void> {
    for (const database of databases) {
      await this.#request(database, { kind: 'migrate' });
    }
  }

  async run(database: string, operation: Operation): Promise<void> {
    const answer = await this.#request(database, operation);
    if (operation.kind === 'query') {
      requireRows(answer as unknown[], operation.rowCount);
    }
  }

  async eventIds(database: string): Promise<number[]> {
    return (await this.#request(database, { kind: 'ids' })) as number[];
  }

  async interrupt(node: AppInstance, signal: StopSignal, whileDown: () => Promise<void>): Promise<void> {
    this.#active = this.nodes.find((other) => other !== node) as AppInstance;
    await node.stop(signal);
    await whileDown();
    await node.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.filter(({ isRunning }) => isRunning).map((node) => node.stop('SIGTERM')));
  }
}
