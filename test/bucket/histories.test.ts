/** What clients saw while instances overlapped, paused beyond their lease, and were cut off from each other and from an unreliable bucket. */
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { createItems, database, untilEqual, untilGroup, untilLeader } from '../failover/group-fixture.ts';
import { executeOverGrpc, HistoryWorkload, judgeHistory, prepareHistory } from '../failover/history-workload.ts';
import { assertNoViolations, type HistoryRecorder, withHistory } from '../histories/recorder.ts';
import type { ServerProcess } from '../server-process.ts';
import { BucketFixture, destroy, type Links, untilVoters } from './bucket-fixture.ts';
import { noFaults, unreliable } from './s3-proxy.ts';

const names = ['one', 'two'] as const;
const answers = 10;

/** Two machines, their clients, and the faults. Each fault begins when both machines have a vote, and lasts until one continues alone. */
class Trial {
  readonly #fixture: BucketFixture;
  readonly #flags: readonly string[];
  readonly #servers = new Map<string, ServerProcess>();
  #workload: HistoryWorkload | undefined;

  constructor(fixture: BucketFixture, flags: readonly string[]) {
    this.#fixture = fixture;
    this.#flags = flags;
  }

  async begin(recorder: HistoryRecorder): Promise<void> {
    await this.#start('one');
    await createItems(this.#server('one'));
    await prepareHistory(this.#server('one'), [database]);
    await this.#start('two');
    const execute = executeOverGrpc((name) => this.#server(name));
    this.#workload = new HistoryWorkload(recorder, { names, databases: [database], execute, paceMs: 50 });
  }

  async #start(name: string): Promise<void> {
    const server = await this.#fixture.start(name, ...this.#flags, '--group-write-wait=2s');
    await server.client();
    this.#servers.set(name, server);
  }

  #server(name: string): ServerProcess {
    return this.#servers.get(name) as ServerProcess;
  }

  async #roles(): Promise<{ primary: string; other: string; links: readonly Links[] }> {
    const servers = [this.#server('one'), this.#server('two')] as const;
    await untilVoters(servers);
    await this.#workload?.more(answers, names);
    const [primary, other] = (await untilLeader(servers)) === servers[0] ? names : (['two', 'one'] as const);
    return { primary, other, links: [await this.#fixture.links(primary), await this.#fixture.links(other)] };
  }

  async #continuesOn(name: string): Promise<void> {
    const { nodeId } = this.#server(name).ready;
    await untilGroup(this.#server(name), ({ leader }) => leader === nodeId);
    await this.#workload?.more(answers, [name]);
  }

  async replacePrimary(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const { primary, other } = await this.#roles();
    await destroy(this.#server(primary), signal);
    await this.#continuesOn(other);
    await this.#start(primary);
  }

  async pausePrimary(): Promise<void> {
    const { primary, other } = await this.#roles();
    await this.#server(primary).suspend();
    await this.#continuesOn(other);
    this.#server(primary).resume();
  }

  /** The primary keeps its role in a partition as long as the bucket renews its lease in time. */
  async partitionWithHealthyBucket(): Promise<void> {
    for (const name of names) {
      (await this.#fixture.links(name)).toBucket.set(noFaults);
    }
    const { primary, links } = await this.#roles();
    await partition(links, () => this.#continuesOn(primary));
  }

  /** The faults of the bucket can cost the primary its lease, so either machine may continue. */
  async partitionWithUnreliableBucket(): Promise<void> {
    const { links } = await this.#roles();
    await partition(links, async () => await this.#workload?.moreOnAny(answers, names));
  }

  async isolatePrimary(): Promise<void> {
    const { other, links } = await this.#roles();
    links[0]?.toBucket.set({ outage: 'silent' });
    await partition(links, () => this.#continuesOn(other));
  }

  async judge(recorder: HistoryRecorder): Promise<void> {
    await this.#roles();
    await this.#workload?.stop();
    await untilEqual([...this.#servers.values()]);
    assertNoViolations(await judgeHistory(recorder, this.#server('one'), [database]));
  }

  async stop(): Promise<void> {
    await this.#workload?.stop();
  }
}

/** Cuts the machines off from each other during an action. Afterwards, both reach the unreliable bucket. */
async function partition(links: readonly Links[], action: () => Promise<void>): Promise<void> {
  for (const { inbound } of links) {
    inbound.cut();
  }
  await action();
  for (const { inbound, toBucket } of links) {
    inbound.heal();
    toBucket.set({ ...unreliable, outage: 'none' });
  }
}

const levels = ['--bucket-acks=bucket', '--bucket-acks=quorum'];

for (const flags of levels.flatMap((level) => [[level], [level, '--output-gate']])) {
  test(
    `with ${flags.join(' ')}, one order explains what the clients of two instances saw`,
    { skip: s3ServerMissing },
    (t) =>
      withHistory({ capacity: 20_000 }, async (recorder) => {
        const trial = new Trial(await BucketFixture.open(t, unreliable), flags);
        t.after(() => trial.stop());
        await trial.begin(recorder);
        await trial.replacePrimary('SIGTERM');
        await trial.pausePrimary();
        await trial.partitionWithHealthyBucket();
        await trial.partitionWithUnreliableBucket();
        await trial.isolatePrimary();
        await trial.replacePrimary('SIGKILL');
        await trial.judge(recorder);
      }),
  );
}
