import { randomInt } from 'node:crypto';
import { eventTable, type Operation, type Statement, schema, transfer, workloads } from '../apps/workloads.ts';
import { ignoring, retry } from './retry.ts';
import { anyClient, mainDatabase, migrationEventId, type Setup } from './setup.ts';
import { missingWrites } from './verdicts.ts';

/** The kinds of requests, which are sent in turn. */
export const requestKinds = ['transfer', 'page', 'insert'] as const;

/** The share of the tenants that get inserts: the newest ones. */
const activeShare = 1 / 3;

/** So many tenants share the time for which a migration is repeated after a fault. */
const tenantsPerMigration = 50;

/** What the application does. Each write inserts an event with a new id, which is noted when the write is acknowledged. */
export class Workload {
  /** The ids of the acknowledged events of each database that exists. */
  readonly acknowledged = new Map<string, number[]>();
  readonly deleted: string[] = [];
  readonly #setup: Setup;
  /** Oldest first. */
  readonly #tenants: string[] = [];
  #createdTenants = 0;
  #lastEventId = migrationEventId;
  #isMigrated = false;

  constructor(setup: Setup) {
    this.#setup = setup;
  }

  get oldestTenant(): string {
    return this.#tenants[0] as string;
  }

  async prepare(tenantCount: number): Promise<void> {
    await this.#create(mainDatabase);
    for (const sql of schema) {
      await this.#execute(mainDatabase, sql);
    }
    while (this.#tenants.length < tenantCount) {
      await this.addTenant();
    }
  }

  /** Sends the request with this number. */
  readonly send = async (index: number): Promise<void> => {
    const kind = requestKinds[index % requestKinds.length];
    if (kind === 'transfer') {
      await this.#write(mainDatabase, (event) => ({ kind: 'transaction', statements: [...transfer(), event] }));
    } else if (kind === 'page') {
      await this.#setup.run(mainDatabase, workloads['page']?.(0) as Operation);
    } else {
      const activeCount = Math.ceil(this.#tenants.length * activeShare);
      await this.#insert(this.#tenants.at(-1 - randomInt(activeCount)) as string);
    }
  };

  /** Inserts events until one is acknowledged, and returns its id. */
  insertPatiently(database: string): Promise<number> {
    return retry(`write to ${database}`, () => this.#insert(database));
  }

  /** Writes to a random tenant, which is usually idle. */
  async visitTenant(): Promise<void> {
    await this.insertPatiently(this.#tenants[randomInt(this.#tenants.length)] as string);
  }

  async addTenant(): Promise<string> {
    const tenant = `tenant-${this.#createdTenants}`;
    this.#createdTenants += 1;
    await this.#create(tenant);
    if (this.#isMigrated) {
      await this.#migrate([tenant]);
    }
    await this.insertPatiently(tenant);
    this.#tenants.push(tenant);
    return tenant;
  }

  /** Returns the problems of its content, which cannot be checked later. */
  async deleteOldestTenant(): Promise<string[]> {
    const setup = this.#setup;
    const tenant = this.#tenants.shift() as string;
    // A write first makes sure that a standby which has just taken over shows all earlier ones.
    await this.insertPatiently(tenant);
    const acknowledged = this.acknowledged.get(tenant) ?? [];
    this.acknowledged.delete(tenant);
    const stored = await retry(`read ${tenant}`, () => setup.eventIds(tenant));
    await retry(`delete ${tenant}`, async () => {
      await setup.release(tenant);
      await ignoring('DATABASE_NOT_FOUND', anyClient(setup).deleteDatabase(setup.storedName(tenant)));
    });
    this.deleted.push(tenant);
    return missingWrites(tenant, acknowledged, stored);
  }

  /** Migrates all tenants, and from now on each new one. */
  async migrate(): Promise<void> {
    for (let first = 0; first < this.#tenants.length; first += tenantsPerMigration) {
      await this.#migrate(this.#tenants.slice(first, first + tenantsPerMigration));
    }
    this.#isMigrated = true;
  }

  async #migrate(tenants: readonly string[]): Promise<void> {
    await retry('migrate', () => this.#setup.migrate(tenants));
    for (const tenant of tenants) {
      this.acknowledged.get(tenant)?.push(migrationEventId);
    }
  }

  async #create(database: string): Promise<void> {
    await retry(`create ${database}`, async () => {
      await this.#setup.create(database);
      await this.#execute(database, eventTable('IF NOT EXISTS event', 'INTEGER PRIMARY KEY'));
    });
    this.acknowledged.set(database, []);
  }

  #execute(database: string, sql: string): Promise<void> {
    return this.#setup.run(database, { kind: 'write', statement: { sql, args: [] } });
  }

  #insert(database: string): Promise<number> {
    return this.#write(database, (statement) => ({ kind: 'write', statement }));
  }

  async #write(database: string, operationWith: (event: Statement) => Operation): Promise<number> {
    this.#lastEventId += 1;
    const id = this.#lastEventId;
    const event = { sql: 'INSERT INTO event (id, kind, body) VALUES (?, ?, ?)', args: [id, id % 10, 'x'.repeat(100)] };
    await this.#setup.run(database, operationWith(event));
    this.acknowledged.get(database)?.push(id);
    return id;
  }
}
