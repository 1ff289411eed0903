import path from 'node:path';
import type { DatabaseStatus } from '../src/proto/interface.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoop, closedLoopRate } from './measuring/closed-loop.ts';
import { median, medianRatio, percentile } from './measuring/median.ts';
import { type Contestant, runRounds, settlingSeconds, valuesOf } from './measuring/rounds.ts';
import { insertItem, itemTableStatements, itemValues, scatter } from './nodes/item-table.ts';
import { measureMemory, processorSeconds } from './nodes/process-memory.ts';
import { adminPassword, BenchServer } from './nodes/server.ts';
import { freePorts } from './peers/peer.ts';

const template = 'template';

/** Makes a file of about 100 kB. */
const templateRows = 500;

const creators = 8;
const singleCreations = 50;
const writers = 64;

/** As many as servers keep open by default; of few databases, half as many as there are. */
const maxOpen = 500;
const wokenDatabases = 200;

/** So many databases stay open by default, however long nobody has used them. */
const minOpen = 10;

/** How long the servers may finish what follows the closing of databases, such as freeing memory. */
const settleSeconds = 45;

/** The status of thousands of databases takes a while. */
const pollMs = 2_000;

const openDatabases = (databases: number) => Math.min(maxOpen, Math.ceil(databases / 2));
const tenant = (index: number | string) => `tenant-${index}`;

async function run(options: BenchmarkOptions): Promise<void> {
  const { databases, directory, report } = options;
  const [port = 0] = await freePorts(1);
  // Beside the tenants: the template and the built-in databases.
  const flags = ['--max-databases', String(databases + 3), '--max-open-databases', String(openDatabases(databases))];
  const startFirst = () => BenchServer.start(path.join(directory, 'first'), '--port', String(port), ...flags);
  const first = await startFirst();
  report.figure('tenants.create_ms', await createAll(first, options));
  const startedMs = performance.now();
  await using second = await BenchServer.start(path.join(directory, 'second'), ...flags, ...follow(port));
  await untilAtRest([first, second], databases);
  report.print(`replicated and at rest after ${((performance.now() - startedMs) / 1000).toFixed(1)} s`);
  await measureRest([first, second], options);

  await first[Symbol.asyncDispose]();
  const restartedMs = performance.now();
  await using again = await startFirst();
  await again.client.execute(tenant(0), [{ sql: 'SELECT count(*) FROM item' }]);
  report.figure('tenants.start_s', (performance.now() - restartedMs) / 1000);

  await untilAtRest([again, second], databases);
  report.figure('tenants.wake_p99_ms', await measureWaking(again, options));
  await measureMixed(again, options);
}

function follow(port: number): string[] {
  const upstream = ['--replication-primary-host', '127.0.0.1', '--replication-primary-port', String(port)];
  const credentials = ['--replication-primary-username', 'admin', '--replication-primary-password', adminPassword];
  return ['--replication-enabled', ...upstream, ...credentials];
}

/** Returns the median time that one takes. */
async function createAll({ client }: BenchServer, { databases, report }: BenchmarkOptions): Promise<number> {
  await client.createDatabase({ database: template, role: '' });
  const rows = Array.from({ length: templateRows }, (_, index) => ({ sql: insertItem, parameters: itemValues(index) }));
  await client.execute(template, [...itemTableStatements.map((sql) => ({ sql })), ...rows]);
  const create = (index: number) => client.createDatabase({ database: tenant(index), role: '', template });
  const times: number[] = [];
  let next = 0;
  while (next < Math.min(singleCreations, databases)) {
    const startMs = performance.now();
    await create(next);
    times.push(performance.now() - startMs);
    next += 1;
  }
  const rate = await closedLoop(
    creators,
    () => next >= databases,
    async () => {
      next += 1;
      await create(next - 1);
    },
  );
  report.print(
    `created one after the other in ${median(times).toFixed(1)} ms each, then ${rate.toFixed(0)} per second`,
  );
  return median(times);
}

/** Waits until the second server has everything, and both have closed what they do not need. */
async function untilAtRest(servers: readonly BenchServer[], databases: number): Promise<void> {
  for (let isAtRest = false; !isAtRest;) {
    await new Promise((resolve) => setTimeout(resolve, pollMs));
    const found = await Promise.all(servers.map(async ({ client }) => (await client.status()).databases));
    isAtRest = found.every(
      (all) =>
        all.filter(isCurrent).length === databases + 3 && all.filter(({ state }) => state === 'open').length <= minOpen,
    );
  }
}

function isCurrent({ state, replicator }: DatabaseStatus): boolean {
  const isFollowing = replicator === undefined || ['streaming', 'idle'].includes(replicator.state);
  return ['open', 'idle'].includes(state) && isFollowing;
}

async function measureRest(servers: readonly BenchServer[], { seconds, report }: BenchmarkOptions): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, settlingSeconds(settleSeconds, seconds) * 1000));
  const used = () => servers.map(({ pid }) => processorSeconds(pid));
  const before = used();
  await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
  const percent = used().map((now, index) => ((now - (before[index] ?? 0)) / seconds) * 100);
  const memory = servers.map(({ pid }) => measureMemory(pid).treeMb);
  report.print(
    `at rest: ${memory.map((size) => size.toFixed(0))} MB, ${percent.map((one) => one.toFixed(1))} % of a core`,
  );
  report.figure('tenants.rss_mb', Math.max(...memory));
  report.figure('tenants.idle_cpu_percent', Math.max(...percent));
}

function insert({ client }: BenchServer, index: number, row: number): Promise<unknown> {
  return client.execute(tenant(index), [{ sql: insertItem, parameters: itemValues(row) }]);
}

async function measureWaking(server: BenchServer, { report }: BenchmarkOptions): Promise<number> {
  const { databases } = await server.client.status();
  const idle = databases.filter(({ state, database }) => state === 'idle' && database !== template);
  const times: number[] = [];
  for (const { database } of idle.slice(0, wokenDatabases)) {
    const startMs = performance.now();
    await insert(server, Number(database.slice(tenant('').length)), times.length);
    times.push(performance.now() - startMs);
  }
  report.print(`a write to an idle database: ${median(times).toFixed(1)} ms (median of ${times.length})`);
  return percentile(times, 0.99);
}

async function measureMixed(server: BenchServer, options: BenchmarkOptions): Promise<void> {
  const { databases, rounds, seconds, report } = options;
  const many = openDatabases(databases);
  const contestant = (name: string, choose: (row: number) => number): Contestant => ({
    name,
    measure: (duration) => closedLoopRate(writers, duration, (row) => insert(server, choose(row), row)),
  });
  const one = contestant('one database', () => 0);
  const mixed = contestant('many databases', (row) => scatter(row) % many);
  // Opens them.
  await closedLoop(writers, countTo(many), (row) => insert(server, row % many, row));
  const results = await runRounds([one, mixed], { rounds, seconds, unit: 'tx/s', report });
  report.detail('writesPerSecond', Object.fromEntries(results));
  report.figure('tenants.mixed_ratio', medianRatio(valuesOf(results, mixed.name), valuesOf(results, one.name)));
}

function countTo(limit: number): () => boolean {
  let count = 0;
  return () => {
    count += 1;
    return count > limit;
  };
}

export const benchmark: Benchmark = {
  question: 'What do thousands of databases cost two servers, of which the second follows the first?',
  rounds: 3,
  seconds: 10,
  run,
};
