/** Starts the nodes, servers and processes of each path. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import type { Quorate as Node, QuorateDatabase } from 'quorate';
import { connect } from 'quorate/client';
import { findFreePorts } from '../../demo/free-port.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { fastPathsVariable } from '../../src/runtime/interface.ts';
import { formGroup, unmarked, untilGroup } from '../failover/group-fixture.ts';
import { HranaServer, loginToken, type Transport } from '../hrana-server.ts';
import { adminPassword, ServerProcess } from '../server-process.ts';
import { patienceMs, until } from '../until.ts';
import { AdapterConnection } from './adapter-connection.ts';
import { ApiConnection } from './api-connection.ts';
import { HranaConnection } from './hrana-connection.ts';
import { createMemoryFolder } from './memory-folder.ts';
import { NodeSqliteConnection } from './node-sqlite-connection.ts';
import { Adapter, DatabaseSync, Quorate } from './packages.ts';
import { isAmong, isImpatient, nodeSqlitePaths, type PathName, type Site, shortTimeoutMs } from './paths.ts';

/** A busy machine must not end a transaction, or a wait for the next primary. */
const patientLimits = { transactionIdleTimeoutMs: patienceMs, groupWriteWaitMs: patienceMs };
const patientOptions = { 'transaction-idle-timeout': '2m', 'group-write-wait': '2m' };

const login = { username: 'admin', password: adminPassword };

type Servers = readonly [ServerProcess, ServerProcess];

/** The sites of some paths, with one setting of the fast paths. Those that need servers share two. */
export class Sites implements AsyncDisposable {
  /** The fast paths that are switched off: `all`, a list, or the empty string. */
  readonly fastPathsOff: string;
  readonly #resources = new AsyncDisposableStack();
  readonly #root = this.#resources.use(createMemoryFolder()).path;
  readonly #sites = new Map<PathName, Promise<Site>>();
  #servers: Promise<Servers> | undefined;

  /** The setting is one of the environment, so only one instance may be in use at a time. */
  constructor(fastPathsOff: string) {
    this.fastPathsOff = fastPathsOff;
  }

  site(name: PathName): Promise<Site> {
    process.env[fastPathsVariable] = this.fastPathsOff;
    const site = this.#sites.get(name) ?? this.#open(name).then((parts) => ({ ...parts, path: name }));
    this.#sites.set(name, site);
    return site;
  }

  servers(): Promise<Servers> {
    this.#servers ??= Promise.all([this.#startServer('one'), this.#startServer('two')]);
    return this.#servers;
  }

  async #open(name: PathName): Promise<Omit<Site, 'path'>> {
    const place = path.join(this.#root, name);
    switch (name) {
      case 'adapter-memory':
        return { connect: () => new AdapterConnection(new Adapter(':memory:')), clear: async () => {} };
      case 'adapter':
      case 'node-sqlite':
        return this.#adapter(name, place);
      case 'adapter-second-process':
        await this.#hold('adapter', place);
        return this.#adapter(name, place);
      case 'adapter-replica':
      case 'node-sqlite-replica':
        return await this.#adapterReplica(name, place);
      case 'library':
        return await this.#library(name, await this.#node({ directory: place, limits: patientLimits }));
      case 'library-second-process':
        await this.#hold('library', place);
        return await this.#library(name, await this.#node({ directory: place }));
      case 'library-replica':
        return await this.#libraryReplica(name, place);
      case 'library-member':
      case 'library-member-second-process':
        return await this.#member(name, place);
      case 'client':
        return await this.#client(name);
      case 'hrana-http':
        return await this.#hrana(name, 'http');
      case 'hrana-ws':
        return await this.#hrana(name, 'ws');
    }
  }

  #adapter(name: PathName, file: string): Omit<Site, 'path'> {
    // Keeps the node running between programs.
    const keeper = new Adapter(file, { timeout: patienceMs });
    this.#resources.defer(() => void keeper.close());
    return {
      connect: (side) => {
        const options = { timeout: isImpatient(name, side) ? shortTimeoutMs : patienceMs };
        return isAmong(name, nodeSqlitePaths)
          ? new NodeSqliteConnection(new DatabaseSync(file, options))
          : new AdapterConnection(new Adapter(file, options));
      },
      clear: async () => void keeper.exec(dropScript(keeper.prepare<[], SchemaObject>(objectsQuery).all())),
    };
  }

  async #adapterReplica(name: PathName, file: string): Promise<Omit<Site, 'path'>> {
    const [one] = await this.#group(name);
    const settings = {
      'replication-primary-host': '127.0.0.1',
      'replication-primary-port': one.port,
      'replication-primary-username': login.username,
      'replication-primary-password': login.password,
    };
    writeFileSync(`${file}-quorate.json`, JSON.stringify(settings));
    const site = this.#adapter(name, file);
    const switchOver = switchBetween(one, name, ['one', 'two']);
    return {
      ...site,
      switchOver: async (to) => {
        await switchOver(to);
        // A write returns when the replica shows it. Before that, the first record of the new term would outdate a snapshot.
        const db = new Adapter(file, { timeout: patienceMs });
        db.exec('PRAGMA application_id = 1').close();
      },
    };
  }

  async #node(options: Parameters<typeof Quorate.open>[0]): Promise<Node> {
    return this.#resources.use(await Quorate.open(options));
  }

  async #library(name: PathName, node: Node): Promise<Omit<Site, 'path'>> {
    const keeper = await node.openOrCreate(name);
    return {
      connect: async () => {
        const db = await node.database(name);
        return new ApiConnection(db, () => db.close());
      },
      clear: () => clear(keeper),
    };
  }

  async #libraryReplica(name: PathName, directory: string): Promise<Omit<Site, 'path'>> {
    const [one] = await this.#group(name);
    const node = await this.#node({ directory, limits: patientLimits });
    const replica = await node.replica(name, { host: '127.0.0.1', port: one.port, ...login, forwardWrites: true });
    await until('the replica follows', async () => (await replica.status()).open?.replication?.state === 'streaming');
    return { ...(await this.#library(name, node)), switchOver: switchBetween(one, name, ['one', 'two']) };
  }

  /** An application in a group with a server, so that each switchover changes its role. */
  async #member(name: PathName, directory: string): Promise<Omit<Site, 'path'>> {
    const [one] = await this.servers();
    await this.#group(name, [one]);
    const [port = 0, httpPort] = await findFreePorts('127.0.0.1', [0, 0]);
    const options = { ...this.#memberOptions(name), port, 'http-port': httpPort, 'admin-password': adminPassword };
    mkdirSync(directory);
    writeFileSync(path.join(directory, 'quorate.json'), JSON.stringify(options), { mode: 0o600 });
    if (name === 'library-member-second-process') {
      await this.#hold('library', directory);
    }
    const node = await this.#node({ directory });
    using client = new NodeClient({ host: '127.0.0.1', port });
    await client.login(login.username, login.password);
    await client.groups.join({ database: name, self: unmarked });
    await untilGroup(one, ({ members }) => members.filter(({ learner }) => !learner).length === 2, name);
    return { ...(await this.#library(name, node)), switchOver: switchBetween(one, name, ['one', name]) };
  }

  /** Both connections use one client: reads of another session may lag. */
  async #client(database: PathName): Promise<Omit<Site, 'path'>> {
    const servers = await this.#group(database);
    const nodes = servers.map(({ httpUrl }) => httpUrl);
    const options = { nodes, database, user: login.username, password: login.password };
    const db = this.#resources.use(await connect({ ...options, readPreference: 'round-robin' }));
    return {
      connect: () => new ApiConnection(db),
      clear: () => clear(db),
      switchOver: switchBetween(servers[0], database, ['one', 'two']),
    };
  }

  /** All streams are on one server, which forwards writes while the other one is the primary. */
  async #hrana(database: PathName, transport: Transport): Promise<Omit<Site, 'path'>> {
    const [one] = await this.#group(database);
    const server = new HranaServer(one, await loginToken(one));
    return {
      connect: () => HranaConnection.open(server, database, transport),
      clear: async () => {
        const objects = (await one.query(database, objectsQuery)).map(([type, name]) => ({ type, name }));
        await one.execute(database, ...dropScript(objects).split(';'));
      },
      switchOver: switchBetween(one, database, ['one', 'two']),
    };
  }

  /** Creates a database with a group of servers, by default of both. */
  async #group(database: string, members?: readonly ServerProcess[]): Promise<Servers> {
    const servers = await this.servers();
    await (await servers[0].client()).createDatabase({ database, role: 'primary' });
    // The first transaction leaves no table, because `clear` would miss it on a replica that has not applied it yet.
    await servers[0].execute(database, 'CREATE TABLE first (a)', 'DROP TABLE first');
    await formGroup(members ?? servers, database);
    return servers;
  }

  #memberOptions(name: string): Readonly<Record<string, string>> {
    const coordinator = { coordinator: 'local', 'coordinator-dir': path.join(this.#root, 'coordinator') };
    return {
      ...coordinator,
      ...patientOptions,
      'cluster-secret': 'the secret of all members of this test',
      'node-name': name,
    };
  }

  async #startServer(name: string): Promise<ServerProcess> {
    const options = { ...this.#memberOptions(name), 'hrana-write-wait': `${shortTimeoutMs}ms` };
    const args = Object.entries(options).map(([flag, value]) => `--${flag}=${value}`);
    const server = await ServerProcess.start({ directory: path.join(this.#root, name), args });
    this.#resources.defer(async () => void (await server.stop('SIGKILL')));
    return server;
  }

  /** Starts a process that runs the node, so that this one becomes the second. */
  async #hold(kind: 'adapter' | 'library', place: string): Promise<void> {
    const execArgv = process.execArgv.filter((flag) => flag.startsWith('--conditions'));
    const child = fork(new URL('holder.ts', import.meta.url), [kind, place], { execArgv });
    const ended = once(child, 'exit');
    this.#resources.defer(async () => {
      child.kill('SIGKILL');
      await ended;
    });
    const failed = ended.then(() => Promise.reject(new Error(`the process for ${place} has ended`)));
    await Promise.race([once(child, 'message'), failed]);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync();
  }
}

function switchBetween(server: ServerProcess, database: string, names: readonly [string, string]) {
  let primary = 0;
  return async (to: 0 | 1): Promise<void> => {
    if (to !== primary) {
      await (await server.client()).groups.switchover({ database, to: names[to], dryRun: false });
      primary = to;
    }
  };
}

interface SchemaObject {
  readonly type: unknown;
  readonly name: unknown;
}

const objectsQuery = `SELECT type, name FROM sqlite_schema
  WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*'`;

function dropScript(objects: readonly SchemaObject[]): string {
  const drops = objects.map(({ type, name }) => `DROP ${type} IF EXISTS "${name}"`);
  return ['PRAGMA foreign_keys = OFF', ...drops, 'PRAGMA user_version = 0', 'PRAGMA foreign_keys = ON'].join(';');
}

async function clear(db: Pick<QuorateDatabase, 'all' | 'exec'>): Promise<void> {
  await db.exec(dropScript(await db.all<SchemaObject>(objectsQuery)));
}
