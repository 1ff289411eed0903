import { EtcdCluster, etcdMissing } from '../test/coordinators/etcd-cluster.ts';
import { NetworkNamespaces } from '../test/faults/namespaces.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { median, percentile } from './measuring/median.ts';
import { formatNumber } from './measuring/rounds.ts';
import { BenchGroup, type Failover, type Fault } from './nodes/group.ts';
import { PatroniCluster, type PatroniTimes, patroniTimes } from './peers/patroni-cluster.ts';

/** Rounds of the peers, whose failovers take half a minute each. */
const maxPeerRounds = 5;

/** The faults that need no network of their own. */
const processFaults: readonly Fault[] = ['kill', 'container', 'stop'];

interface Coordinated {
  readonly name: string;
  readonly start: () => Promise<BenchGroup>;
  readonly faults: readonly Fault[];
}

async function run(options: BenchmarkOptions): Promise<void> {
  const { report } = options;
  const pauses: number[] = [];
  await measureGroup({ name: 'local', start: () => BenchGroup.start(), faults: processFaults }, options, pauses);
  if (etcdMissing) {
    report.missing('etcd, so the figures of failover.etcd, failover.managed and failover.vs_patroni are not measured');
  } else {
    await report.attempt('etcd', () => measureWithEtcd(options, pauses));
    await measureGroup(
      { name: 'managed', start: () => BenchGroup.startManaged(), faults: processFaults },
      options,
      pauses,
    );
    await measureNetwork(options, pauses);
  }
  if (pauses.length > 0) {
    report.figure('switchover.pause_ms', median(pauses));
  }
}

/** Quorate and Patroni use the same cluster of etcd, one after the other. */
async function measureWithEtcd(options: BenchmarkOptions, pauses: number[]): Promise<void> {
  await using running = new AsyncDisposableStack();
  const etcd = running.adopt(await EtcdCluster.start(), (cluster) => cluster.stop());
  const start = () => BenchGroup.start(['--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`]);
  const kills = (await measureGroup({ name: 'etcd', start, faults: processFaults }, options, pauses)).get('kill') ?? [];
  if (kills.length === 0) {
    return;
  }
  const ours = median(kills.map(({ firstWriteMs }) => firstWriteMs));
  for (const [name, times] of Object.entries(patroniTimes)) {
    await options.report.attempt(name, () => comparePatroni({ name, times, etcd, ours }, options));
  }
}

/** A primary is cut off with the member of etcd on its node, which needs a network for each node. */
async function measureNetwork(options: BenchmarkOptions, pauses: number[]): Promise<void> {
  const missing = NetworkNamespaces.unavailable();
  if (missing !== undefined) {
    options.report.missing(`${missing}, so failover.etcd.cut_p50_ms and failover.etcd.cut_p99_ms are not measured`);
    return;
  }
  await measureGroup({ name: 'etcd', start: () => BenchGroup.startInNetwork(), faults: ['cut'] }, options, pauses);
}

/** Only one group runs at a time, so all processor time that is used meanwhile belongs to it. After a failure, the completed rounds count. */
async function measureGroup(
  { name, start, faults }: Coordinated,
  { rounds, report }: BenchmarkOptions,
  pauses: number[],
): Promise<ReadonlyMap<Fault, readonly Failover[]>> {
  const measured = new Map(faults.map((fault): [Fault, Failover[]] => [fault, []]));
  await report.attempt(`${name}, ${faults.join(' and ')}`, async () => {
    await using group = await start();
    for (let round = 1; round <= rounds; round += 1) {
      for (const [fault, failovers] of measured) {
        const failover = await group.failover(fault);
        report.print(`${name}, round ${round}, ${fault}: ${describe(failover)}`);
        failovers.push(failover);
      }
      const pauseMs = await group.switchover();
      report.print(`${name}, round ${round}, switchover: writes pause for ${formatNumber(pauseMs)} ms`);
      pauses.push(pauseMs);
    }
  });
  for (const [fault, failovers] of [...measured].filter(([, completed]) => completed.length > 0)) {
    const prefix = `failover.${name}.${fault === 'kill' ? '' : `${fault}_`}`;
    const durations = failovers.map(({ firstWriteMs }) => firstWriteMs);
    report.figure(`${prefix}p50_ms`, median(durations));
    report.figure(`${prefix}p99_ms`, percentile(durations, 0.99));
    const used = failovers.map(({ cpuMicroseconds }) => cpuMicroseconds);
    report.processorTime(`${name} ${fault}`, used);
  }
  report.detail(`${name} ${faults.join(' ')}`, Object.fromEntries(measured));
  return measured;
}

interface PatroniContest {
  readonly name: string;
  readonly times: PatroniTimes;
  readonly etcd: EtcdCluster;
  /** Milliseconds, the median with the same etcd. */
  readonly ours: number;
}

async function comparePatroni({ name, times, etcd, ours }: PatroniContest, options: BenchmarkOptions): Promise<void> {
  const { rounds, directory, report } = options;
  const addresses = etcd.members.map(({ clientPort }) => `127.0.0.1:${clientPort}`);
  await using patroni = await PatroniCluster.start({ directory: `${directory}/${name}`, etcd: addresses, times });
  if (patroni === undefined) {
    report.missing(`patroni and postgres 15, so failover.vs_${name} is not measured`);
    return;
  }
  const values: number[] = [];
  const processorTimes: number[] = [];
  for (let round = 1; round <= Math.min(rounds, maxPeerRounds); round += 1) {
    const { firstWriteMs, cpuMicroseconds } = await patroni.failover();
    values.push(firstWriteMs);
    processorTimes.push(cpuMicroseconds);
    report.print(`${name} (ttl ${times.ttl} s), round ${round}: first write after ${formatNumber(firstWriteMs)} ms`);
  }
  report.detail(name, { version: patroni.version, times, firstWriteMs: values });
  report.figure(`failover.${name}.p50_ms`, median(values));
  report.processorTime(name, processorTimes);
  report.figure(`failover.vs_${name}`, median(values) / ours);
}

function describe({ firstWriteMs, pauseMs, timings }: Failover): string {
  const steps = Object.entries(timings).map(([step, ms]) => `${step} ${ms}`);
  return `first write after ${formatNumber(firstWriteMs)} ms, pause ${formatNumber(pauseMs)} ms; ${steps.join(', ')}`;
}

export const benchmark: Benchmark = {
  question: 'How long do writes wait when the primary is lost, or hands its place over?',
  rounds: 30,
  seconds: 1,
  run,
};
