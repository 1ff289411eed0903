import path from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { openObjectStore } from '../src/backup/interface.ts';
import { createNodeRuntime, mapConcurrently } from '../src/runtime/interface.ts';
import { S3Server, s3ServerMissing, useCredentials } from '../test/backup/s3-server.ts';
import { S3Proxy } from '../test/bucket/s3-proxy.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoop, closedLoopRate } from './measuring/closed-loop.ts';
import { median } from './measuring/median.ts';
import { formatNumber, settlingSeconds } from './measuring/rounds.ts';
import { insertItem, itemTableStatements, itemValues } from './nodes/item-table.ts';
import { BenchServer } from './nodes/server.ts';
import { startWebServer } from './nodes/web-server.ts';

const delayMs = 50;
const writers = 64;
const webWriters = 16;
const webReaders = 4;
const creators = 16;
const database = 'shop';
const bucket = 'bench';

/** About the size of the upload of one row. */
const putBytes = 512;

/** The idle phase lasts this many times as long as the others, because it sees only one request in two seconds. */
const idleFactor = 12;
const secondsPerDay = 86_400;
const pollMs = 50;

/** Servers that reach one bucket through a proxy with a fixed delay. */
class Machines {
  readonly #proxy: S3Proxy;
  readonly #url: string;
  readonly #options: BenchmarkOptions;
  #started = 0;
  #rows = 0;

  constructor(proxy: S3Proxy, url: string, options: BenchmarkOptions) {
    this.#proxy = proxy;
    this.#url = url;
    this.#options = options;
  }

  /** Starts a server with an empty folder. */
  start(): Promise<BenchServer> {
    const { directory, databases } = this.#options;
    this.#started += 1;
    const name = `machine-${this.#started}`;
    const bucketFlags = [
      `--backup-to=${this.#url}`,
      '--coordinator=bucket',
      '--no-bucket-must-exist',
      '--bucket-acks=bucket',
    ];
    const flags = [`--node-name=${name}`, `--max-databases=${databases + 3}`, '--log-level=error'];
    return BenchServer.start(path.join(directory, name), ...bucketFlags, ...flags);
  }

  write({ client }: BenchServer): Promise<unknown> {
    this.#rows += 1;
    return client.execute(database, [{ sql: insertItem, parameters: itemValues(this.#rows) }]);
  }

  /** Number of the requests so far that cost as much as a PUT: those and listings. */
  get puts(): number {
    return this.#proxy.requests.filter((request) => /^PUT |^GET .*list-type=/.test(request)).length;
  }
}

async function run(options: BenchmarkOptions): Promise<void> {
  if (s3ServerMissing) {
    return options.report.missing('versitygw');
  }
  useCredentials();
  await using s3 = await S3Server.start();
  await s3.client.createBucket({ Bucket: bucket });
  await using proxy = await S3Proxy.listen(s3.port);
  proxy.set({ delayMs: [delayMs, delayMs] });
  const url = s3.address(bucket, proxy.port);
  await measureWebServers(url, options);
  const machines = new Machines(proxy, url, options);
  await using servers = new AsyncDisposableStack();
  const start = async () => servers.use(await machines.start());
  const first = await start();
  await first.client.createDatabase({ database, role: '' });
  await first.client.execute(
    database,
    itemTableStatements.map((sql) => ({ sql })),
  );
  await measureWrites(machines, first, url.replace('/backups', '/plain'), options);
  await measureIdle(machines, await measureSuccessions(machines, first, start, options), options);
}

async function medianLatencyMs(
  seconds: number,
  ask: (index: number) => Promise<unknown>,
  clients = 1,
): Promise<number> {
  const latencies: number[] = [];
  await closedLoopRate(clients, seconds, async (index) => {
    const startMs = performance.now();
    await ask(index);
    latencies.push(performance.now() - startMs);
  });
  return median(latencies);
}

/** Alternates between a web server with the output gate and one without it. */
async function measureWebServers(url: string, { directory, rounds, seconds, report }: BenchmarkOptions): Promise<void> {
  const start = (name: string, settings: object) =>
    startWebServer(path.join(directory, name), {
      'backup-to': url.replace('/backups', `/${name}`),
      coordinator: 'bucket',
      'bucket-must-exist': false,
      ...settings,
    });
  await using store = await openObjectStore(url.replace('/backups', '/web-plain'), createNodeRuntime());
  await using gated = await start('gated', { 'output-gate': true });
  await using blocking = await start('blocking', {});
  const measure = async (name: string, { read, write }: typeof gated) => {
    await closedLoopRate(webReaders, settlingSeconds(2, seconds), read);
    const idleRate = await closedLoopRate(webReaders, seconds, read);
    const [rate, readMs] = await Promise.all([
      closedLoopRate(webWriters, seconds, write),
      medianLatencyMs(seconds, read, webReaders),
    ]);
    report.print(
      `${name}: ${formatNumber(rate)} writes/s, read ${formatNumber(readMs)} ms; alone ${formatNumber(idleRate)} reads/s`,
    );
    return { idleRate, rate, readMs };
  };
  const figures: Record<string, number>[] = [];
  for (let round = 0; round < rounds; round += 1) {
    const putMs = await medianLatencyMs(seconds, (index) => store.create(`${round}/${index}`, Buffer.alloc(putBytes)));
    const without = await measure('web server without the gate', blocking);
    const { idleRate, rate, readMs } = await measure('web server with the gate', gated);
    figures.push({
      'bucket.web_writes_per_put': (rate * putMs) / 1000,
      'bucket.web_read_vs_put': readMs / putMs,
      'bucket.web_idle_reads_vs_no_gate': idleRate / without.idleRate,
    });
  }
  for (const name of Object.keys(figures[0] ?? {})) {
    report.figure(name, median(figures.map((ofRound) => ofRound[name] ?? Number.NaN)));
  }
}

async function measureWrites(
  machines: Machines,
  server: BenchServer,
  plainUrl: string,
  { rounds, seconds, report }: BenchmarkOptions,
): Promise<void> {
  await using store = await openObjectStore(plainUrl, createNodeRuntime());
  const write = () => machines.write(server);
  await closedLoopRate(writers, settlingSeconds(2, seconds), write);
  const ratios: number[] = [];
  const shares: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    const putMs = await medianLatencyMs(seconds, (index) => store.create(`${round}/${index}`, Buffer.alloc(putBytes)));
    const writeMs = await medianLatencyMs(seconds, write);
    const putsBefore = machines.puts;
    let writes = 0;
    const rate = await closedLoopRate(writers, seconds, () => write().then(() => (writes += 1)));
    ratios.push(writeMs / putMs);
    shares.push(writes / (machines.puts - putsBefore));
    const many = `${writers} clients: ${formatNumber(rate)} writes/s`;
    report.print(`PUT ${formatNumber(putMs)} ms, write ${formatNumber(writeMs)} ms; ${many}`);
  }
  report.figure('bucket.write_p50_vs_put', median(ratios));
  report.figure('bucket.writes_per_put', median(shares));
}

/** Replaces the primary by a new machine again and again, and returns the last one. */
async function measureSuccessions(
  machines: Machines,
  first: BenchServer,
  start: () => Promise<BenchServer>,
  { rounds, report }: BenchmarkOptions,
): Promise<BenchServer> {
  const pausesMs = { SIGTERM: [] as number[], SIGKILL: [] as number[] };
  let primary = first;
  for (let round = 0; round < rounds; round += 1) {
    for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
      const successor = await start();
      const { pauseMs, failures } = await longestPause(machines, successor, () => process.kill(primary.pid, signal));
      report.print(`${signal}: writes paused for ${formatNumber(pauseMs)} ms, ${failures} failed`);
      pausesMs[signal].push(pauseMs);
      await primary.untilExit();
      primary = successor;
    }
  }
  report.figure('bucket.handover_ms', median(pausesMs.SIGTERM));
  report.figure('bucket.failover_s', median(pausesMs.SIGKILL) / 1000);
  return primary;
}

/** The longest time between two answers to a client of the successor, from the stop of the primary until the successor writes itself. */
async function longestPause(machines: Machines, successor: BenchServer, stopPrimary: () => void) {
  await machines.write(successor);
  let answeredAtMs = performance.now();
  let pauseMs = 0;
  let failures = 0;
  let isLeading = false;
  stopPrimary();
  await closedLoop(
    1,
    () => isLeading,
    async () => {
      try {
        await machines.write(successor);
        pauseMs = Math.max(pauseMs, performance.now() - answeredAtMs);
        answeredAtMs = performance.now();
        isLeading = (await successor.client.status(database)).databases[0]?.role === 'primary';
      } catch {
        failures += 1;
        await sleep(pollMs);
      }
    },
  );
  return { pauseMs, failures };
}

async function measureIdle(machines: Machines, { client }: BenchServer, options: BenchmarkOptions): Promise<void> {
  const { databases, seconds, report } = options;
  const names = Array.from({ length: databases }, (_, index) => `tenant-${index}`);
  const startMs = performance.now();
  await mapConcurrently(names, creators, (name) => client.createDatabase({ database: name, role: '' }));
  report.print(`created ${databases} databases in ${formatNumber((performance.now() - startMs) / 1000)} s`);
  await sleep(settlingSeconds(20, seconds) * 1000);
  const putsBefore = machines.puts;
  await sleep(idleFactor * seconds * 1000);
  report.figure('bucket.idle_puts_per_day', ((machines.puts - putsBefore) * secondsPerDay) / (idleFactor * seconds));
}

export const benchmark: Benchmark = {
  question: `What do writes, deployments, crashes and idle time cost with a bucket that is ${delayMs} ms away?`,
  rounds: 3,
  seconds: 5,
  databases: 1_000,
  run,
};
