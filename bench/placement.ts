import { setTimeout as sleep } from 'node:timers/promises';
import type { Group, PlacementStatus } from '../src/proto/interface.ts';
import { mapConcurrently } from '../src/runtime/interface.ts';
import { patienceMs, until } from '../test/until.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoop, closedLoopRate } from './measuring/closed-loop.ts';
import { median, medianRatio, percentile } from './measuring/median.ts';
import { OpenLoop } from './measuring/open-loop.ts';
import { formatNumber, runRounds, settlingSeconds, valuesOf } from './measuring/rounds.ts';
import { BenchCluster, type ClusterNode } from './nodes/cluster.ts';
import { insertItem, itemTableStatements, itemValues } from './nodes/item-table.ts';

const copies = 3;
const builtInDatabases = 2;
const addedNodes = ['four', 'five', 'six'];

/** Two cores must keep up with this for six nodes, because an overloaded node does other work than a healthy one. */
const writesPerSecond = 100;

/** A new node compiles its code during its first writes, which must not count as its share of the work. */
const warmUpSeconds = 20;

/** One database is moved again and again for this many times `seconds`. */
const movingTimeFactor = 8;

/** Concurrent requests that create the databases. */
const preparers = 4;

/** Milliseconds between two looks at the placement while databases move. */
const pollMs = 200;

interface Context extends BenchmarkOptions {
  readonly cluster: BenchCluster;
  readonly names: readonly string[];
}

/** What a node uses for the writes of one second, without its member of etcd. */
interface Work {
  readonly bytes: number;
  readonly processorSeconds: number;
}

async function run(options: BenchmarkOptions): Promise<void> {
  const { databases, directory, isProfiled, report } = options;
  const flags = [`--max-databases=${databases + builtInDatabases}`];
  await using cluster = await BenchCluster.start({ directory, flags, isProfiled, hasZones: true });
  const names = Array.from({ length: databases }, (_, index) => `tenant-${index}`);
  const context = { ...options, cluster, names };
  await createAll(context);
  const ofThree = await measureBusiest(context);
  const startMs = performance.now();
  for (const name of addedNodes) {
    await cluster.add(name);
  }
  await untilStill(context);
  report.print(`grew to ${cluster.nodes.length} nodes in ${formatNumber((performance.now() - startMs) / 1000)} s`);
  const ofSix = await measureBusiest(context);
  if (ofThree.bytes > 0) {
    report.figure('placement.busiest_bytes_ratio', ofSix.bytes / ofThree.bytes);
  } else {
    report.missing('placement.busiest_bytes_ratio, because the folder of the data is not on a disk');
  }
  report.figure('placement.busiest_cpu_ratio', ofSix.processorSeconds / ofThree.processorSeconds);
  await measureProxy(context);
  await measureMoves(context);
}

async function createAll(context: Context): Promise<void> {
  const { client } = context.cluster.node(0);
  await client.nodes.changePlacement({ copies });
  const statements = itemTableStatements.map((sql) => ({ sql }));
  await mapConcurrently(context.names, preparers, async (database) => {
    await client.createDatabase({ database, role: '' });
    await client.execute(database, statements);
  });
  await untilStill(context);
}

/** Waits until all nodes run, nothing moves or is planned, and the released copies are deleted. */
async function untilStill({ cluster, databases }: Context): Promise<void> {
  let status: PlacementStatus | undefined;
  const isStill = async () => {
    await sleep(pollMs);
    status = await cluster.node(0).client.nodes.placement({ plan: true });
    const settled = status.nodes.filter(({ presence, outgoing }) => presence === 'up' && outgoing === 0);
    const isMoving = status.pauseReason !== '' || status.runningMoves.length > 0 || status.plan?.moveCount !== 0;
    return !isMoving && settled.length === cluster.nodes.length;
  };
  await until(() => `no database moves: ${JSON.stringify(status)}`, isStill, patienceMs + databases * 1000);
}

function write(node: ClusterNode, database: string, row: number): Promise<unknown> {
  return node.http.execute(database, [{ sql: insertItem, parameters: itemValues(row) }]);
}

async function groupOf({ cluster }: Context, database: string): Promise<Group> {
  const groups = await cluster.node(0).client.groups.list('', true);
  return groups.find((group) => group.database === database) as Group;
}

function primaryOf({ cluster }: Context, { database, leader }: Group): ClusterNode {
  const primary = cluster.nodes.find(({ nodeId }) => nodeId === leader);
  if (primary === undefined) {
    throw new Error(`${database} has no primary`);
  }
  return primary;
}

/** Writes at a fixed rate to the databases in turn, each on its primary. Returns the largest amounts that any node has used. */
async function measureBusiest(context: Context): Promise<Work> {
  const { cluster, names, rounds, seconds, report } = context;
  const all = await cluster.node(0).client.groups.list('', true);
  const targets = all
    .filter(({ database }) => names.includes(database))
    .map((group) => ({ database: group.database, primary: primaryOf(context, group) }));
  const writes = new OpenLoop(writesPerSecond, (row) => {
    const { primary, database } = targets[row % targets.length] as (typeof targets)[number];
    return write(primary, database, row);
  });
  await sleep(settlingSeconds(warmUpSeconds, seconds) * 1000);
  const work = await observeWork(cluster.nodes, writes, rounds * seconds);
  await writes.stop();
  const failure = writes.outcomes.find(({ error }) => error !== undefined);
  if (failure !== undefined) {
    throw new Error(`a write has failed: ${failure.error}`);
  }
  const times = writes.outcomes.map(({ dueMs, endMs }) => endMs - dueMs);
  const { nodes } = await cluster.node(0).client.nodes.placement({ plan: false });
  report.print(`${nodes.length} nodes: ${times.length} writes, median ${formatNumber(median(times))} ms`);
  for (const [index, { name }] of cluster.nodes.entries()) {
    const { bytes, processorSeconds } = work[index] as Work;
    const { copies: held, primaries, bytes: stored = 0 } = nodes.find((node) => node.name === name) ?? {};
    const used = `${formatNumber(bytes / 1000)} kB/s written, ${formatNumber(100 * processorSeconds)} % of a core`;
    report.print(`  ${name}: ${held} copies, ${primaries} primaries, ${formatNumber(stored / 1000)} kB; ${used}`);
  }
  report.detail(`workOf${nodes.length}Nodes`, work);
  return {
    bytes: Math.max(...work.map(({ bytes }) => bytes)),
    processorSeconds: Math.max(...work.map(({ processorSeconds }) => processorSeconds)),
  };
}

/** The amounts are divided by the answered writes, so that a cluster that falls behind the rate does not seem to have less work. */
async function observeWork(nodes: readonly ClusterNode[], writes: OpenLoop, seconds: number): Promise<Work[]> {
  const totals = (): Work[] =>
    nodes.map((node) => ({ bytes: node.writtenBytes().server, processorSeconds: node.processorSeconds().server }));
  const before = totals();
  const answeredBefore = writes.outcomes.length;
  await sleep(seconds * 1000);
  const wanted = answeredBefore + seconds * writesPerSecond;
  await until('the writes of that time are answered', () => writes.outcomes.length >= wanted);
  const secondsOfWrites = (writes.outcomes.length - answeredBefore) / writesPerSecond;
  return totals().map(({ bytes, processorSeconds }, index) => ({
    bytes: (bytes - (before[index] as Work).bytes) / secondsOfWrites,
    processorSeconds: (processorSeconds - (before[index] as Work).processorSeconds) / secondsOfWrites,
  }));
}

/** One client writes to one database, in turns on its primary and through a node without a copy. */
async function measureProxy(context: Context): Promise<void> {
  const { cluster, names, rounds, seconds, report } = context;
  const group = await groupOf(context, names[0] as string);
  const hasCopy = (node: ClusterNode) => group.members.some(({ nodeId }) => nodeId === node.nodeId);
  const contestant = (name: string, node: ClusterNode) => ({
    name,
    measure: (duration: number) => closedLoopRate(1, duration, (row) => write(node, group.database, row)),
  });
  const contestants = [
    contestant('direct', primaryOf(context, group)),
    contestant('proxied', cluster.nodes.find((node) => !hasCopy(node)) as ClusterNode),
  ];
  const results = await runRounds(contestants, {
    rounds,
    seconds: seconds / 2,
    unit: 'writes/s',
    report,
    warmUpSeconds: warmUpSeconds / 2,
  });
  report.figure('placement.proxy_ratio', medianRatio(valuesOf(results, 'proxied'), valuesOf(results, 'direct')));
}

/** Moves one database again and again, while one client writes to it through the first node. A write that fails ends the benchmark. */
async function measureMoves(context: Context): Promise<void> {
  const { cluster, names, seconds, report } = context;
  const database = names[0] as string;
  const pausesMs: number[] = [];
  let longestMs = 0;
  let isOver = false;
  const writeAndTime = async (row: number) => {
    const startMs = performance.now();
    await write(cluster.node(0), database, row);
    longestMs = Math.max(longestMs, performance.now() - startMs);
  };
  const moveRepeatedly = async () => {
    const endMs = performance.now() + movingTimeFactor * seconds * 1000;
    while (!isOver && (pausesMs.length < 2 || performance.now() < endMs)) {
      await moveOneCopy(context, database, pausesMs.length % 2 === 0 ? 'primary' : 'replica');
      pausesMs.push(longestMs);
      longestMs = 0;
    }
  };
  const end = () => {
    isOver = true;
  };
  await Promise.all([closedLoop(1, () => isOver, writeAndTime).finally(end), moveRepeatedly().finally(end)]);
  const medianOf = (parity: number) => formatNumber(median(pausesMs.filter((_, index) => index % 2 === parity)));
  report.print(`${pausesMs.length} moves; median pause ${medianOf(0)} ms of a primary, ${medianOf(1)} ms of a replica`);
  report.detail('movePausesMs', pausesMs);
  report.figure('placement.move_pause_p99_ms', percentile(pausesMs, 0.99));
}

/** Each node is the only one in the zone of its name, so the zones of a database choose its nodes. */
async function moveOneCopy(context: Context, database: string, leaving: 'primary' | 'replica'): Promise<void> {
  const { cluster } = context;
  const { client } = cluster.node(0);
  const { members, leader } = await groupOf(context, database);
  const leaver = members.find(({ nodeId }) => (nodeId === leader) === (leaving === 'primary'));
  const others = cluster.nodes.filter((node) => members.every(({ nodeId }) => nodeId !== node.nodeId));
  const joiner = others[Math.floor(Math.random() * others.length)] as ClusterNode;
  const zones = [...members.filter((member) => member !== leaver), joiner].map(({ name }) => name);
  await client.nodes.changePlacement({ database: { database, zones: { names: zones } } });
  await until(`${database} has moved to ${zones.join(', ')}`, async () => {
    await sleep(pollMs);
    const group = await groupOf(context, database);
    const isInPlace = group.leader !== '' && group.members.every(({ name }) => zones.includes(name));
    const { runningMoves, nodes } = await client.nodes.placement({ plan: false });
    const isReleased = nodes.some(({ nodeId, outgoing }) => nodeId === leaver?.nodeId && outgoing === 0);
    return isInPlace && isReleased && runningMoves.every((move) => move.database !== database);
  });
}

export const benchmark: Benchmark = {
  question: 'Do six nodes with three copies of each database divide the work, and what do proxying and moves cost?',
  rounds: 3,
  seconds: 5,
  databases: 60,
  run,
};
