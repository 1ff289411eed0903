/** Clients that know one address, while the primary of their database is killed. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import tls from 'node:tls';
import { type Client, createClient } from '@libsql/client';
import { balancerMissing, startBalancer } from '../balancer.ts';
import { TestAuthority, type TestCertificate } from '../certificates.ts';
import { RawSocket } from '../hrana/raw-client.ts';
import { loginToken } from '../hrana-server.ts';
import { follow, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import {
  createItems,
  database,
  formGroup,
  GroupFixture,
  shortLease,
  untilEqual,
  untilLeader,
} from './group-fixture.ts';

/** Three members of a group, which share their users through another. */
async function startServers(
  t: TestContext,
  certificate?: TestCertificate,
): Promise<[ServerProcess, ServerProcess, ServerProcess]> {
  const place = certificate && { args: certificate.flags, security: certificate.security };
  const fixture = new GroupFixture(t, undefined, () => ({
    ...place,
    args: [...(place?.args ?? []), `--probe-databases=${database}`],
  }));
  const one = await fixture.start('one');
  const usersOfOne = [...follow(one), '--replication-include=systemdb'];
  const two = await fixture.start('two', ...usersOfOne);
  const three = await fixture.start('three', ...usersOfOne);
  await formGroup([one, two, three], 'systemdb', [], shortLease.leaseMs);
  await createItems(one);
  await formGroup([one, two, three], database, [], shortLease.leaseMs);
  return [one, two, three];
}

/** Inserts one row after the other with a libSQL client, from a number on. */
class LibsqlWriter {
  readonly #client: Client;
  readonly acknowledged: number[] = [];
  lastError: unknown;
  #isStopped = false;
  readonly #running: Promise<void>;

  constructor(url: string, authToken: string, first: number) {
    this.#client = createClient({ url, authToken });
    this.#running = this.#run(first);
  }

  async #run(first: number): Promise<void> {
    for (let id = first; !this.#isStopped; id += 1) {
      try {
        await this.#client.execute({ sql: 'INSERT INTO items VALUES (?, ?)', args: [id, `item ${id}`] });
        this.acknowledged.push(id);
      } catch (error) {
        this.lastError = error;
        // The pause keeps failing writes from taking the processor from the election.
        await sleep(20);
      }
    }
  }

  async more(count: number): Promise<void> {
    const wanted = this.acknowledged.length + count;
    await until(
      () => `writes are acknowledged: ${this.lastError}`,
      () => this.acknowledged.length >= wanted,
    );
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    this.#client.close();
  }
}

async function assertAllKept(server: ServerProcess, writers: readonly LibsqlWriter[]): Promise<void> {
  const present = new Set((await server.query(database, 'SELECT id FROM items')).map(([id]) => Number(id)));
  const lost = writers.flatMap(({ acknowledged }) => acknowledged).filter((id) => !present.has(id));
  assert.deepEqual(lost, []);
}

test('libSQL clients of one surviving node go on writing when the primary is killed', async (t) => {
  const [one, two, three] = await startServers(t);
  const token = await loginToken(one);
  const urls = [two.httpUrl, three.httpUrl.replace('http', 'ws')];
  const writers = urls.map((url, i) => new LibsqlWriter(`${url}/${database}/`, token, i * 1_000_000));
  await Promise.all(writers.map((writer) => writer.more(20)));
  await one.stop('SIGKILL');
  await Promise.all(writers.map((writer) => writer.more(20)));
  await Promise.all(writers.map((writer) => writer.stop()));
  await untilEqual([two, three]);
  await assertAllKept(two, writers);
});

/** Clients of nodes in plain text, or of nodes that answer over TLS only. */
async function balancedClients(t: TestContext, isSecure: boolean): Promise<void> {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-balancer-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const certificate = isSecure ? await (await TestAuthority.create(directory)).issue('node') : undefined;
  if (certificate !== undefined) {
    tls.setDefaultCACertificates([...tls.getCACertificates(), readFileSync(certificate.caPath, 'utf8')]);
  }
  const servers = await startServers(t, certificate);
  const [one, two, three] = servers;
  const token = await loginToken(one);
  const balancer = await startBalancer(t, directory, servers, { database, caPath: certificate?.caPath });
  const url = (scheme: string) => `${scheme}${isSecure ? 's' : ''}://127.0.0.1:${balancer.primaryPort}/${database}/`;
  const writers = ['http', 'ws'].map((scheme, i) => new LibsqlWriter(url(scheme), token, i * 1_000_000));
  await Promise.all(writers.map((writer) => writer.more(20)));

  const socket = await RawSocket.open(url('ws'));
  socket.sendText(JSON.stringify({ type: 'hello', jwt: token }));
  assert.equal((await socket.next()).type, 'hello_ok');
  await (await one.client()).groups.switchover({ database, to: 'two', dryRun: false });
  // Not by the node, which would say why.
  assert.equal((await socket.closed()).code, 1006);
  await Promise.all(writers.map((writer) => writer.more(20)));

  await two.stop('SIGKILL');
  await untilLeader([one, three], (leader) => leader !== two);
  await Promise.all(writers.map((writer) => writer.more(20)));
  await Promise.all(writers.map((writer) => writer.stop()));
  await untilEqual([one, three]);
  await assertAllKept(one, writers);
}

test('libSQL clients behind HAProxy go on writing when the primary hands its place over, and when it is killed', {
  skip: balancerMissing,
}, async (t) => {
  await balancedClients(t, false);
});

test('so do clients of nodes that answer over TLS', { skip: balancerMissing }, async (t) => {
  await balancedClients(t, true);
});
