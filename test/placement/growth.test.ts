/**
 * A cluster grows, drains a node and loses another one, while clients write through all nodes.
 *
 * `QUORATE_DATABASES` sets its size. A large one takes longer than `npm test` allows, so run the file directly:
 *
 *     QUORATE_DATABASES=1000 node_modules/.bin/node --conditions=quorate-source test/placement/growth.test.ts
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { asQuorateError } from '../../src/errors/interface.ts';
import type { NodePlacement, PlacementStatus } from '../../src/proto/interface.ts';
import { mapConcurrently } from '../../src/runtime/interface.ts';
import { shortLease, untilEqual } from '../failover/group-fixture.ts';
import { HistoryWorkload, judgeHistory, prepareHistory } from '../failover/history-workload.ts';
import { assertNoViolations, type HistoryRecorder, withHistory } from '../histories/recorder.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { patienceMs, timeoutPrefix, until } from '../until.ts';
import { HttpSqlClient, type HttpStatement, type RowsOfStatements } from './http-sql-client.ts';
import { PlacedCluster } from './placed-cluster.ts';

const tenants = Array.from({ length: Number(process.env['QUORATE_DATABASES'] ?? 15) }, (_, index) => `tenant-${index}`);
/** The databases that get requests. The others are idle when they move. */
const usedTenants = tenants.filter((_, index) => index % 5 === 0);
const copies = 3;
const builtInDatabases = 2;
/** Each of the first three nodes has every database. */
const flags = [`--max-databases=${tenants.length + builtInDatabases}`];
const repairAfterMs = 2_000;

/** With two clients for each of six nodes, this makes at most 60 requests a second. */
const paceMs = 200;
/** Answers that each node must give after a phase. */
const answersAfterPhase = 5;
/** Concurrent requests that create or check the databases. */
const concurrency = 4;
/** Each look at the status makes a plan, which takes time for each database. */
const pollMs = Math.max(250, 2 * tenants.length);
/** How often a long wait prints its state. */
const reportIntervalMs = 30_000;

/** Clients of each node that record their history, and every request that fails. */
class Clients implements AsyncDisposable {
  readonly #workload: HistoryWorkload;
  readonly #connections = new Map<string, HttpSqlClient>();
  readonly #pending = new Set<Promise<unknown>>();
  /** By node, like the failures and the longest time only since the end of the last phase. */
  readonly #answers = new Map<string, number>();
  #failures: string[] = [];
  #longestMs = 0;

  constructor(recorder: HistoryRecorder) {
    const execute = this.execute.bind(this);
    this.#workload = new HistoryWorkload(recorder, { names: [], databases: usedTenants, execute, paceMs });
  }

  async add(name: string, server: ServerProcess): Promise<void> {
    const { token } = await (await server.client()).login('admin', adminPassword);
    this.#connections.set(name, new HttpSqlClient({ url: server.httpUrl, token, timeoutMs: patienceMs }));
    this.#workload.addClients(name);
  }

  remove(name: string): void {
    this.#workload.removeClients(name);
    this.#connections.get(name)?.[Symbol.dispose]();
    this.#connections.delete(name);
  }

  get names(): string[] {
    return [...this.#connections.keys()];
  }

  async execute(name: string, database: string, statements: readonly HttpStatement[]): Promise<RowsOfStatements> {
    const startMs = performance.now();
    const request = (this.#connections.get(name) as HttpSqlClient).execute(database, statements);
    this.#pending.add(request);
    try {
      const rows = await request;
      this.#answers.set(name, this.#answersOf(name) + 1);
      return rows;
    } catch (error) {
      const { code, message } = asQuorateError(error);
      this.#failures.push(`${new Date().toISOString()} ${database} through ${name}: ${code}: ${message}`);
      throw error;
    } finally {
      this.#pending.delete(request);
      this.#longestMs = Math.max(this.#longestMs, performance.now() - startMs);
    }
  }

  #answersOf(name: string): number {
    return this.#answers.get(name) ?? 0;
  }

  /** Waits until the running requests have ended and each node has answered further ones. Returns the failures of the phase. */
  async endPhase(): Promise<string[]> {
    await Promise.allSettled(this.#pending);
    const wanted = this.names.map((name) => [name, this.#answersOf(name) + answersAfterPhase] as const);
    await until(
      () => `each node answers; the last failure was ${this.#failures.at(-1)}`,
      () => wanted.every(([name, least]) => this.#answersOf(name) >= least),
    );
    const failures = this.#failures;
    const answers = this.#answers.values().reduce((sum, count) => sum + count, 0);
    console.log(
      `  ${answers} answers, ${failures.length} failures; the longest took ${Math.round(this.#longestMs)} ms`,
    );
    this.#answers.clear();
    this.#failures = [];
    this.#longestMs = 0;
    return failures;
  }

  async assertNoFailure(): Promise<void> {
    const failures = await this.endPhase();
    assert.equal(failures.length, 0, `${failures.length} requests have failed:\n${failures.slice(0, 20).join('\n')}`);
  }

  /** Ends the clients. `execute` still works. */
  async stopWorkload(): Promise<void> {
    await this.#workload.stop();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stopWorkload();
    for (const name of this.names) {
      this.remove(name);
    }
  }
}

async function phase(name: string, action: () => Promise<void>): Promise<void> {
  const startMs = performance.now();
  console.log(`${name}:`);
  await action();
  console.log(`  took ${((performance.now() - startMs) / 1000).toFixed(1)} s`);
}

/** Whether the numbers are within 10 % of the lowest, or differ by at most 2. */
function isEven(counts: readonly number[]): boolean {
  const lowest = Math.min(...counts);
  return Math.max(...counts) - lowest <= Math.max(2, 0.1 * lowest);
}

/** Whether nothing moves, and these nodes have all copies and primaries, in equal shares. */
function isSpreadOver(names: readonly string[], { nodes, runningMoves, plan }: PlacementStatus): boolean {
  const chosen = nodes.filter(({ name, presence }) => names.includes(name) && presence === 'up');
  const total = (of: readonly NodePlacement[], load: 'copies' | 'primaries') =>
    of.reduce((sum, node) => sum + node[load], 0);
  return (
    runningMoves.length === 0 &&
    plan?.moveCount === 0 &&
    nodes.every(({ presence, outgoing }) => presence !== 'up' || outgoing === 0) &&
    chosen.length === names.length &&
    [chosen, nodes].every((of) => total(of, 'copies') === copies * tenants.length) &&
    total(chosen, 'primaries') === tenants.length &&
    isEven(chosen.map((node) => node.copies)) &&
    isEven(chosen.map((node) => node.primaries))
  );
}

function describeStatus({ nodes, runningMoves, plan, pauseReason }: PlacementStatus): string {
  const loads = nodes.map(
    (node) => `${node.name} (${node.presence}) ${node.copies}/${node.primaries}/${node.outgoing}`,
  );
  const moves = `${runningMoves.length} moves run, ${plan?.moveCount} are planned ${pauseReason}`.trim();
  return `copies/primaries/outgoing: ${loads.join(', ')}; ${moves}`;
}

/** Waits as long as the cluster reaches states in which it has not been before, so the limit does not depend on its size. */
async function untilSpreadOver(cluster: PlacedCluster, names: readonly string[]): Promise<void> {
  const seen = new Set<string>();
  let progressAtMs = performance.now();
  let reportedAtMs = progressAtMs;
  let status = await cluster.status();
  while (!isSpreadOver(names, status)) {
    const state = describeStatus(status);
    progressAtMs = seen.has(state) ? progressAtMs : performance.now();
    seen.add(state);
    if (performance.now() - progressAtMs > patienceMs) {
      const details = JSON.stringify([status.runningMoves, status.plan?.moves.slice(0, 10), status.plan?.obstacles]);
      throw new Error(`${timeoutPrefix}the databases are spread over ${names.join(', ')}; ${state}\n${details}`);
    }
    if (performance.now() - reportedAtMs > reportIntervalMs) {
      reportedAtMs = performance.now();
      console.log(`  ${state}`);
    }
    await sleep(pollMs);
    status = await cluster.status();
  }
  console.log(`  ${describeStatus(status)}`);
}

/** Gives each database a row with its name, so that the loss of an idle one shows, too. */
async function createTenants(cluster: PlacedCluster): Promise<void> {
  const { running } = cluster;
  await mapConcurrently([...tenants.entries()], concurrency, async ([index, database]) => {
    const server = running[index % running.length] as ServerProcess;
    await (await server.client()).createDatabase({ database, role: '' });
    await server.execute(database, 'CREATE TABLE notes (text)', `INSERT INTO notes VALUES ('${database}')`);
  });
  await prepareHistory(cluster.server('one'), usedTenants);
}

/** Each database takes a write, and has three equal copies: on the members of its group, and on no other running node. */
async function assertCopies(cluster: PlacedCluster, clients: Clients): Promise<void> {
  const { names } = clients;
  const groups = await (await cluster.server('one').client()).groups.list('', true);
  const folders = (name: string) => readdirSync(path.join(cluster.server(name).directory, 'databases'));
  const stored = new Map(names.map((name) => [name, new Set(folders(name))]));
  await mapConcurrently([...tenants.entries()], concurrency, async ([index, database]) => {
    const members = groups.find((group) => group.database === database)?.members ?? [];
    const holders = members.flatMap(({ name, learner }) => (learner ? [] : name)).sort();
    assert.equal(holders.length, copies, database);
    assert.deepEqual(names.filter((name) => stored.get(name)?.has(database)).sort(), holders, database);
    const statements = [{ sql: "INSERT INTO notes VALUES ('end')" }, { sql: 'SELECT text FROM notes ORDER BY rowid' }];
    const [, notes] = await clients.execute(names[index % names.length] as string, database, statements);
    assert.deepEqual(notes, [[database], ['end']]);
    const servers = holders.map((name) => cluster.server(name));
    await untilEqual(servers, database);
  });
}

/** Returns the folder that has the logs. */
function saveLogs(servers: ReadonlyMap<string, ServerProcess>): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-logs-'));
  for (const [name, { log }] of servers) {
    writeFileSync(path.join(directory, `${name}.log`), log);
  }
  return directory;
}

test('a cluster that grows, drains a node and loses another keeps every write, and ends with even shares', async (t) => {
  const cluster = await PlacedCluster.start(t, { one: flags, two: flags, three: flags }, { copies }, shortLease);
  /** With the node that is killed, for its log. */
  const servers = new Map(['one', 'two', 'three'].map((name) => [name, cluster.server(name)]));
  const run = async (recorder: HistoryRecorder) => {
    await using clients = new Clients(recorder);
    await phase(`create ${tenants.length} databases`, () => createTenants(cluster));
    await Promise.all([...servers].map(([name, server]) => clients.add(name, server)));
    await phase('grow to six nodes', () => grow(cluster, clients, servers));
    await phase('drain a node', () => drain(cluster, clients));
    await phase('lose a node', () => loseNode(cluster, clients));
    await clients.stopWorkload();
    await phase('check the copies', () => assertCopies(cluster, clients));
    await phase('check the history', async () => {
      assertNoViolations(await judgeHistory(recorder, cluster.server('one'), usedTenants));
    });
  };
  await withHistory({ capacity: 2_000_000 }, run).catch((cause: Error) => {
    throw new Error(`${cause.message}\nThe logs of the nodes are in ${saveLogs(servers)}.`, { cause });
  });
});

async function grow(cluster: PlacedCluster, clients: Clients, servers: Map<string, ServerProcess>): Promise<void> {
  for (const name of ['four', 'five', 'six']) {
    const server = await cluster.add(name, ...flags);
    servers.set(name, server);
    await clients.add(name, server);
  }
  await untilSpreadOver(cluster, clients.names);
  await clients.assertNoFailure();
}

/** The first node runs the planner until then. Its clients stay, so in the end it passes on all their requests. */
async function drain(cluster: PlacedCluster, clients: Clients): Promise<void> {
  await cluster.change({ drain: { node: 'one', scope: 'copies' } });
  await untilSpreadOver(cluster, undrained(clients));
  await clients.assertNoFailure();
}

/** Kills the primary of `systemdb`, so that another node must take over the planner and repair. Requests may fail until then. */
async function loseNode(cluster: PlacedCluster, clients: Clients): Promise<void> {
  await cluster.change({ repairAfterMs });
  const { leader, members } = await cluster.group('systemdb');
  const name = members.find(({ nodeId }) => nodeId === leader)?.name ?? assert.fail('systemdb has no primary');
  assert.notEqual(name, 'one', 'a drained node leads nothing');
  await cluster.stop(name, 'SIGKILL');
  clients.remove(name);
  await untilSpreadOver(cluster, undrained(clients));
  await clients.endPhase();
  // After the repair, no request fails any more.
  await clients.assertNoFailure();
}

function undrained({ names }: Clients): string[] {
  return names.filter((name) => name !== 'one');
}
