/** Groups of real processes whose primary is killed, stopped and cut off, or whose network is slow, and what their clients saw of it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { assertNoViolations, type HistoryRecorder, withHistory } from '../histories/recorder.ts';
import type { ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { type GroupServers, startClusterNetwork } from './cluster-network.ts';
import {
  createItems,
  database,
  formGroup,
  GroupFixture,
  shortLease,
  untilEqual,
  untilGroup,
  untilLeader,
} from './group-fixture.ts';
import { executeOverGrpc, HistoryWorkload, judgeHistory, prepareHistory } from './history-workload.ts';
import { LateLinks, lateLinksMissing } from './late-links.ts';

const names = ['one', 'two', 'three'] as const;
type Name = (typeof names)[number];

const capacity = 20_000;
/** Writes at a member without a primary end soon, so that its clients try again. */
const shortWait = '--group-write-wait=1s';

/** A database that nobody has used for some seconds closes. */
const fewOpen = ['--max-open-databases=1', '--min-open-databases=1'];

/** Databases that close before a fault. The first opens again before the fault, the second after it. */
const closing = ['reopened', 'idle'] as const;

/** Groups, the history of their clients, and the faults that are common to all networks. */
class Trial {
  readonly #fixture: GroupServers;
  readonly #servers: Map<string, ServerProcess>;
  readonly #recorder: HistoryRecorder;
  readonly #databases: readonly string[];
  readonly workload: HistoryWorkload;

  private constructor(
    fixture: GroupServers,
    servers: readonly ServerProcess[],
    recorder: HistoryRecorder,
    databases: readonly string[],
  ) {
    this.#fixture = fixture;
    this.#servers = new Map(names.map((name, i) => [name, servers[i] as ServerProcess]));
    this.#recorder = recorder;
    this.#databases = databases;
    const execute = executeOverGrpc((name) => this.server(name));
    this.workload = new HistoryWorkload(recorder, { names, databases, execute });
  }

  /** @param more further databases, each with a group of the same members */
  static async start(fixture: GroupServers, recorder: HistoryRecorder, more: readonly string[] = []): Promise<Trial> {
    const servers = await fixture.group(names, shortLease);
    const [first] = servers as [ServerProcess];
    const { groups } = await first.client();
    const getsGroups = (await groups.list()).some(({ newDatabases }) => newDatabases);
    for (const name of more) {
      await createItems(first, name);
      await (getsGroups
        ? untilGroup(first, ({ members }) => members.every(({ learner }) => !learner), name)
        : formGroup(servers, name, [], shortLease.leaseMs));
    }
    const databases = [database, ...more];
    await prepareHistory(first, databases);
    const trial = new Trial(fixture, servers, recorder, databases);
    await trial.workload.more(30, names);
    return trial;
  }

  /** Lets the `closing` databases become idle on all members, with the primary that is about to fail. Then opens the first again. */
  async closeAndReopen(): Promise<void> {
    const { primary } = await this.roles();
    const { groups } = await this.server(primary).client();
    const { nodeId } = this.server(primary).ready;
    for (const name of closing) {
      const { leader } = await untilGroup(this.server(primary), (group) => group.leader !== '', name);
      if (leader !== nodeId) {
        await groups.switchover({ database: name, to: primary, dryRun: false });
      }
    }
    await this.workload.more(10, names);
    this.workload.use([database]);
    for (const server of this.#servers.values()) {
      await Promise.all(closing.map((name) => server.until(name, ({ state }) => state === 'idle')));
    }
    this.workload.use([database, closing[0]]);
    await this.workload.more(10, names);
  }

  server(name: string): ServerProcess {
    return this.#servers.get(name) as ServerProcess;
  }

  /** The primary, and those whose clients notice its loss. */
  async roles(): Promise<{ primary: Name; others: Name[] }> {
    const leader = await untilLeader([...this.#servers.values()]);
    const primary = names.find((name) => this.server(name) === leader) as Name;
    return { primary, others: names.filter((name) => name !== primary) };
  }

  /** Clients of the others go on, under another primary. */
  async replaced(primary: Name, others: readonly Name[], answers = 30): Promise<void> {
    this.workload.use(this.#databases);
    const gone = this.server(primary).ready.nodeId;
    await untilLeader(
      others.map((name) => this.server(name)),
      ({ ready }) => ready.nodeId !== gone,
    );
    await this.workload.more(answers, others);
  }

  async kill(answers = 30): Promise<void> {
    const { primary, others } = await this.roles();
    await this.server(primary).stop('SIGKILL');
    await this.replaced(primary, others, answers);
    this.#servers.set(primary, await this.#fixture.start(primary));
    await this.workload.more(answers, names);
  }

  async stop(): Promise<void> {
    const { primary, others } = await this.roles();
    process.kill(this.server(primary).processId, 'SIGSTOP');
    await this.replaced(primary, others);
    process.kill(this.server(primary).processId, 'SIGCONT');
    await this.workload.more(30, names);
  }

  async judge(): Promise<void> {
    const answered = () => this.#recorder.events.filter(({ type }) => type === 'ok').length;
    await until('there is enough to judge', () => answered() > 200);
    await this.workload.stop();
    for (const name of this.#databases) {
      await untilEqual([...this.#servers.values()], name);
    }
    assertNoViolations(await judgeHistory(this.#recorder, this.server('one'), this.#databases));
  }
}

test('with the output gate, what clients saw while a primary was killed and stopped is explained by one order', (t) =>
  withHistory({ capacity }, async (recorder) => {
    const fixture = new GroupFixture(t, undefined, () => ({ args: [shortWait, '--output-gate'] }));
    const trial = await Trial.start(fixture, recorder);
    for (let round = 0; round < 2; round += 1) {
      await trial.kill();
      await trial.stop();
    }
    await trial.judge();
  }));

test('what clients of open and idle databases saw while a primary was killed and stopped is explained by one order', (t) =>
  withHistory({ capacity }, async (recorder) => {
    const fixture = new GroupFixture(t, undefined, () => ({ args: [shortWait, ...fewOpen] }));
    const trial = await Trial.start(fixture, recorder, closing);
    await trial.closeAndReopen();
    await trial.kill();
    await trial.closeAndReopen();
    await trial.stop();
    await trial.judge();
  }));

test(
  'what clients saw while all was late that nodes say to each other is explained by one order',
  {
    skip: lateLinksMissing,
  },
  (t) =>
    withHistory({ capacity }, async (recorder) => {
      const links = await LateLinks.open(t, names);
      const place = (name: string) => ({ args: [...links.flags(name), shortWait] });
      const trial = await Trial.start(new GroupFixture(t, undefined, place), recorder);
      links.delay(20, 30);
      await trial.workload.more(10, names);
      await trial.kill(10);
      assert.ok(links.connections > 0, 'the members do not speak through the links');
      await trial.judge();
    }),
);

test(
  'connections that are reset and refused while the primary runs cause no election',
  { skip: lateLinksMissing },
  (t) =>
    withHistory({ capacity }, async (recorder) => {
      const links = await LateLinks.open(t, names);
      const place = (name: string) => ({ args: [...links.flags(name), shortWait] });
      const trial = await Trial.start(new GroupFixture(t, undefined, place), recorder);
      const { primary } = await trial.roles();
      const term = async () => (await untilGroup(trial.server(primary), () => true)).term;
      const before = await term();
      const failures = () => recorder.events.filter(({ type }) => type === 'fail' || type === 'info').length;
      for (const count of [1, 5, 20]) {
        const wanted = failures() + count;
        {
          using _refusal = links.refuse(primary);
          await until('clients have noticed', () => failures() >= wanted);
        }
        await trial.workload.more(20, names);
      }
      assert.equal(await term(), before);
      await trial.judge();
    }),
);

const missing = NetworkNamespaces.unavailable() ?? etcdMissing;
const skip = missing === false ? false : `${missing}; a primary is killed and stopped, but not cut off`;

test('what clients saw while a primary was cut off and packets were lost is explained by one order', { skip }, (t) =>
  withHistory({ capacity }, async (recorder) => {
    const { network, fixture } = await startClusterNetwork(t, names, [shortWait, ...fewOpen]);
    const trial = await Trial.start(fixture, recorder, closing);

    await trial.closeAndReopen();
    const { primary, others } = await trial.roles();
    network.isolate(primary);
    await trial.replaced(primary, others);
    network.heal();
    await trial.workload.more(30, names);

    for (const name of names) {
      network.set(name, { loss: 0.2 });
    }
    await trial.workload.more(10, names);
    network.heal();
    await trial.kill();
    await trial.judge();
  }),
);
