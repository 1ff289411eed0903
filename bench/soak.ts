/** An hour of load and faults on each production setup, with default options. bench/README.md describes the method. */
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { S3Server, s3ServerMissing, useCredentials } from '../test/backup/s3-server.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoopRate } from './measuring/closed-loop.ts';
import { median } from './measuring/median.ts';
import type { Report } from './measuring/report.ts';
import { formatNumber } from './measuring/rounds.ts';
import { BucketSetup } from './soak/bucket-setup.ts';
import { type EventStream, followEvents } from './soak/change-stream.ts';
import { ClusterSetup } from './soak/cluster-setup.ts';
import type { Soak } from './soak/context.ts';
import { checkCopies, restoreBackup, storedEventIds, untilSettled } from './soak/copies.ts';
import { ElectionHistory } from './soak/election-history.ts';
import { Monitor } from './soak/monitor.ts';
import type { SetupOptions } from './soak/setup.ts';
import { Timeline } from './soak/timeline.ts';
import { type Fault, streamProblems, unexplainedRoleLosses } from './soak/verdicts.ts';
import { requestKinds, Workload } from './soak/workload.ts';

const setups = { cluster: ClusterSetup, bucket: BucketSetup };
type SetupName = keyof typeof setups;

const capacityClients = 32;
const maxCapacitySeconds = 30;
const maxPrintedProblems = 20;

/** In a shorter run, heaps and caches are still filling in the second half. */
const minGrowthSeconds = 1_200;

/** The rate of requests after a warm-up of the same length. */
async function measureCapacity({ send }: Workload, runSeconds: number): Promise<number> {
  const seconds = Math.min(maxCapacitySeconds, runSeconds / 12);
  await closedLoopRate(capacityClients, seconds, send);
  return await closedLoopRate(capacityClients, seconds, send);
}

function requireNone(problems: readonly string[]): void {
  if (problems.length > 0) {
    const omitted = problems.length - maxPrintedProblems;
    throw new Error(
      problems.slice(0, maxPrintedProblems).join('\n  ') + (omitted > 0 ? `\n  and ${omitted} more` : ''),
    );
  }
}

function reportFigures(name: SetupName, { samples }: Monitor, report: Report): void {
  report.figure(
    `soak.${name}.failed_requests`,
    samples.reduce((sum, { failed }) => sum + failed, 0),
  );
  for (const kind of requestKinds) {
    const ofKind = samples.flatMap(({ latencies }) => latencies).filter((latency) => latency.kind === kind);
    report.figure(`soak.${name}.${kind}_p99_ms`, median(ofKind.map(({ p99Ms }) => p99Ms)));
  }
  const memoriesMb = samples.flatMap(({ nodes }) => nodes).map(({ memoryMb }) => memoryMb);
  report.figure(`soak.${name}.peak_rss_mb`, Math.max(...memoriesMb));
}

async function checkRoles({ elections, print }: Soak, faults: readonly Fault[]): Promise<string[]> {
  await elections.collect();
  const { losses } = elections;
  print(
    `${losses.length} elections, of which ${losses.filter(({ isPlanned }) => isPlanned).length} were planned moves`,
  );
  if (losses.length === 0) {
    return ['no election is recorded, although a primary was killed'];
  }
  return unexplainedRoleLosses(losses, faults);
}

/** Stops the nodes. The restore comes first, because a clean stop would complete a backup that is stuck. */
async function checkData(soak: Soak, stream: EventStream | undefined): Promise<void> {
  const { setup, workload, check, print } = soak;
  await check('change stream', async () => await stream?.finish());
  await check('replication', () => untilSettled(soak));
  await check('restore', () => restoreBackup(soak));
  await setup[Symbol.asyncDispose]();
  const databases = [...workload.acknowledged];
  await check('copies', async () => databases.flatMap(([database, ids]) => checkCopies(soak, database, ids)));
  const writes = databases.reduce((sum, [, ids]) => sum + ids.length, 0);
  print(
    `checked ${writes} acknowledged writes in ${databases.length} databases, on each node and in the restored backup`,
  );
  if (stream !== undefined) {
    await check('change stream', async () => streamProblems(storedEventIds(soak), stream.ids));
    print(`checked ${stream.ids.length} events of the change stream`);
  }
}

async function soakSetup(name: SetupName, setupOptions: SetupOptions, options: BenchmarkOptions): Promise<void> {
  const { seconds, databases, report } = options;
  await using setup = await setups[name].open(setupOptions);
  const soak: Soak = {
    ...setupOptions,
    setup,
    workload: new Workload(setup),
    elections: new ElectionHistory(setup),
    print: (line) => report.print(`${name}: ${line}`),
    check: (step, action) => report.attempt(`${name}, ${step}`, async () => requireNone((await action()) ?? [])),
  };
  const { workload, elections, print, check } = soak;
  await workload.prepare(databases);
  for (const database of workload.acknowledged.keys()) {
    elections.watch(database);
  }
  const stream = await followEvents(soak);
  const capacity = await measureCapacity(workload, seconds);
  report.figure(`soak.${name}.capacity_per_s`, capacity);
  print(`${databases} tenants, ${formatNumber(capacity / 2)} requests/s from ${new Date().toISOString()}`);

  const monitor = new Monitor(soak);
  const timeline = new Timeline(soak, seconds);
  await timeline.run(capacity / 2, databases, monitor);
  reportFigures(name, monitor, report);
  await check('roles', () => checkRoles(soak, timeline.faults));
  report.detail(name, { samples: monitor.samples, faults: timeline.faults, elections: elections.losses });
  if (seconds >= minGrowthSeconds) {
    await check('resources', async () => monitor.growthProblems());
  } else {
    print(`the growth of resources is not judged in runs below ${minGrowthSeconds} s`);
  }
  await checkData(soak, stream);
}

async function run(options: BenchmarkOptions): Promise<void> {
  const { report, isProfiled, phases: names = Object.keys(setups) } = options;
  const unknown = names.find((name) => !Object.hasOwn(setups, name));
  if (unknown !== undefined) {
    throw new Error(`there is no setup ${unknown}; choose from ${Object.keys(setups).join(', ')}`);
  }
  if (s3ServerMissing) {
    throw new Error(s3ServerMissing);
  }
  useCredentials();
  // Hosted stores keep connections open. By default, versitygw would make the nodes connect again for each request.
  process.env['VGW_KEEP_ALIVE'] ??= 'true';
  for (const name of names as readonly SetupName[]) {
    await using s3 = await S3Server.start();
    await s3.client.createBucket({ Bucket: name });
    const directory = path.join(options.directory, name);
    mkdirSync(directory);
    await report.attempt(name, () => soakSetup(name, { directory, backupUrl: s3.address(name), isProfiled }, options));
  }
}

export const benchmark: Benchmark = {
  question:
    'Do a cluster and an application on a bucket stay correct and stable under lasting load, with kills and restarts?',
  rounds: 1,
  seconds: 3_600,
  databases: 300,
  run,
};
