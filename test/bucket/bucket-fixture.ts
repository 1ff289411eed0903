/** Machines that share a bucket on a real S3 server. Each has its own way to the bucket and to the others, so that these can be cut. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { findFreePorts } from '../../demo/free-port.ts';
import { S3Server, useCredentials } from '../backup/s3-server.ts';
import { database, untilGroup } from '../failover/group-fixture.ts';
import { TcpProxy } from '../faults/tcp-proxy.ts';
import { ServerFixture, type ServerProcess, serverCommand, type TestScope } from '../server-process.ts';
import { until } from '../until.ts';
import { type S3Faults, S3Proxy } from './s3-proxy.ts';

const bucket = 'machines';

/** The other machines reach each one through a proxy on this address. */
const advertisedHost = '127.0.0.2';

/** Shorter than the default, so that failovers take less of the time of a test. */
export const leaseMs = 3_000;

/** The ways of one machine. */
export interface Links {
  readonly toBucket: S3Proxy;
  /** Connections of other machines to this one. */
  readonly inbound: TcpProxy;
  readonly port: number;
}

export class BucketFixture {
  readonly s3: S3Server;
  readonly #scope: TestScope;
  readonly #servers: ServerFixture;
  readonly #faults: Partial<S3Faults>;
  readonly #links = new Map<string, Links>();
  /** Machines that start from now on add this to the prefix. */
  prefixSuffix = '';

  private constructor(t: TestScope, s3: S3Server, faults: Partial<S3Faults>) {
    this.s3 = s3;
    this.#scope = t;
    this.#servers = new ServerFixture(t);
    this.#faults = faults;
  }

  static async open(t: TestScope, faults: Partial<S3Faults> = {}): Promise<BucketFixture> {
    useCredentials();
    // The library, and the servers and programs that this process starts, begin with an empty prefix.
    process.env['QUORATE_BUCKET_MUST_EXIST'] = 'false';
    const s3 = await S3Server.start();
    const fixture = new BucketFixture(t, s3, faults);
    t.after(() => s3[Symbol.asyncDispose]());
    await s3.client.createBucket({ Bucket: bucket });
    return fixture;
  }

  /** Folder of the folders of all machines. */
  get root(): string {
    return this.#servers.root;
  }

  /** The address of the bucket without any faults. */
  get url(): string {
    return this.s3.address(bucket);
  }

  /** The keys of the objects in a folder of the backups, such as `shop/`, relative to it. */
  async keys(folder = ''): Promise<string[]> {
    const prefix = `backups/${folder}`;
    return (await this.s3.keys(bucket, prefix)).map((key) => key.slice(prefix.length));
  }

  async deleteAllObjects(prefix = ''): Promise<void> {
    for (const key of await this.s3.keys(bucket, prefix)) {
      await this.s3.client.deleteObject({ Bucket: bucket, Key: key });
    }
  }

  /** Overwrites all objects in a folder of the backups. */
  async damage(folder: string): Promise<void> {
    for (const key of await this.s3.keys(bucket, `backups/${folder}`)) {
      await this.s3.client.putObject({ Bucket: bucket, Key: key, Body: 'damaged' });
    }
  }

  async links(name: string): Promise<Links> {
    const known = this.#links.get(name);
    if (known !== undefined) {
      return known;
    }
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const toBucket = await S3Proxy.listen(this.s3.port, this.#links.size + 1);
    const inbound = await TcpProxy.listen({ host: advertisedHost, port, targetPort: port });
    toBucket.set(this.#faults);
    this.#scope.after(() => Promise.all([toBucket, inbound].map((proxy) => proxy[Symbol.asyncDispose]())));
    this.#links.set(name, { toBucket, inbound, port });
    return { toBucket, inbound, port };
  }

  /** The address of the bucket for one machine. */
  async urlFor(name: string): Promise<string> {
    return this.s3.address(bucket, (await this.links(name)).toBucket.port).replace('?', `${this.prefixSuffix}?`);
  }

  /** Starts a server with the folder of its name. */
  async start(name: string, ...args: string[]): Promise<ServerProcess> {
    return await this.#servers.start(name, ...(await this.#argsOf(name)), ...args);
  }

  /** The same with another program, such as a released version. */
  async startWith(name: string, command: readonly string[]): Promise<ServerProcess> {
    return await this.#servers.startWith(name, { command, args: await this.#argsOf(name) });
  }

  /** Starts a server that does not get ready, and stops it when its log has a line. Returns the log. */
  async startUntil(name: string, line: RegExp): Promise<string> {
    const [executable = '', ...parameters] = serverCommand;
    const args = [
      'server',
      '--json',
      `--dir=${path.join(this.root, name)}`,
      '--http-port=0',
      ...(await this.#argsOf(name)),
    ];
    const child = spawn(executable, [...parameters, ...args], { stdio: ['ignore', 'ignore', 'pipe'] });
    const closed = once(child, 'close');
    this.#scope.after(() => child.kill('SIGKILL'));
    let log = '';
    child.stderr.setEncoding('utf8').on('data', (text) => {
      log += text;
    });
    await until(
      () => `the log has ${line}: ${log}`,
      () => line.test(log),
    );
    child.kill('SIGTERM');
    await closed;
    return log;
  }

  async #argsOf(name: string): Promise<string[]> {
    const { port } = await this.links(name);
    const bucketArgs = [
      `--backup-to=${await this.urlFor(name)}`,
      '--coordinator=bucket',
      `--bucket-lease=${leaseMs}ms`,
    ];
    const ownArgs = [`--node-name=${name}`, `--port=${port}`, `--advertise-address=${advertisedHost}`];
    return [...bucketArgs, ...ownArgs];
  }

  /** Starts a server that has no coordinator. */
  startPlain(name: string, ...args: string[]): Promise<ServerProcess> {
    return this.#servers.start(name, ...args);
  }
}

/** Stops a server and deletes its folder, as a platform does with a container. */
export async function destroy(server: ServerProcess, signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
  await server.stop(signal);
  rmSync(server.directory, { recursive: true, force: true });
}

/** Waits until exactly these servers are the members of a group, and all of them have a vote. */
export async function untilVoters(
  servers: readonly [ServerProcess, ...ServerProcess[]],
  name = database,
): Promise<void> {
  const wanted = servers.map(({ ready }) => ready.nodeId).toSorted();
  await untilGroup(
    servers[0],
    ({ members, leader }) => {
      const voters = members.filter(({ learner }) => !learner).map(({ nodeId }) => nodeId);
      return leader !== '' && members.length === wanted.length && voters.toSorted().join() === wanted.join();
    },
    name,
  );
}

/** The ids in the table of `createItems`. */
export async function itemIds(server: ServerProcess, name = database): Promise<number[]> {
  return (await server.query(name, 'SELECT id FROM items ORDER BY id')).map(([id]) => Number(id));
}

export function insertItem(server: ServerProcess, id: number, name = database): Promise<number> {
  return server.execute(name, `INSERT INTO items VALUES (${id}, 'item ${id}')`);
}
