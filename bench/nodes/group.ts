import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { database, GroupFixture, SteadyWriter, untilEqual, untilGroup } from '../../test/failover/group-fixture.ts';
import { startGroupNetwork } from '../../test/failover/group-network.ts';
import { startManagedGroup } from '../../test/failover/managed-group.ts';
import type { NetworkNamespaces } from '../../test/faults/namespaces.ts';
import type { ServerProcess } from '../../test/server-process.ts';
import { eventually, until } from '../../test/until.ts';
import { microsecondsEach, processorSeconds, processTree } from './process-memory.ts';

const names = ['one', 'two', 'three'] as const;

/** Milliseconds that a group may take to be as it is wanted. */
const patienceMs = 60_000;
const probeIntervalMs = 20;

/** A node replaces no primary during its first lease, and elections pause if the primary changes too often. */
const settlingMs = 3_000;

/** `container`: all child processes of the primary are killed with it. `cut`: nothing goes to or from the primary's node, with the member of etcd there; only in a network of its own. */
export type Fault = 'kill' | 'container' | 'stop' | 'cut';

interface Member {
  readonly name: string;
  server: ServerProcess;
}

/** What a client at another member notices when the primary goes. */
export interface Failover {
  /** Milliseconds from the fault to the first acknowledgement of a write that was sent after it. */
  readonly firstWriteMs: number;
  /** Processor time of all processes in this time, in microseconds. */
  readonly cpuMicroseconds: number;
  /** Milliseconds of the longest time without an acknowledgement, for a client that waits for each answer. */
  readonly pauseMs: number;
  /** Of the election, by step. */
  readonly timings: Readonly<Record<string, number>>;
}

/** What ends with a group, as what ends with a test. */
class Closing {
  readonly #actions: (() => unknown)[] = [];

  after = (action: () => unknown): void => {
    this.#actions.push(action);
  };

  async run(): Promise<void> {
    for (const action of this.#actions) {
      await action();
    }
  }
}

/** Waits until a server can read the decisions of past elections from the coordinator. */
async function untilDecisions(server: ServerProcess): Promise<readonly string[]> {
  const { groups } = await server.client();
  return await eventually(
    () => groups.explain(database).catch(() => []),
    ({ length }) => length > 0,
  );
}

/** Three servers with one group at `quorum` and default settings. */
export class BenchGroup implements AsyncDisposable {
  readonly #fixture: GroupFixture;
  readonly #members: readonly Member[];
  readonly #closing: Closing;
  readonly #network: NetworkNamespaces | undefined;
  #nextId = 0;
  #settledAtMs = 0;

  private constructor(
    fixture: GroupFixture,
    members: readonly Member[],
    closing: Closing,
    network?: NetworkNamespaces | undefined,
  ) {
    this.#fixture = fixture;
    this.#members = members;
    this.#closing = closing;
    this.#network = network;
  }

  /** @param coordinator flags that say which one is used; one of this machine when absent */
  static async start(coordinator?: readonly string[]): Promise<BenchGroup> {
    const closing = new Closing();
    return await BenchGroup.#start(new GroupFixture(closing, coordinator), closing);
  }

  /** Each server runs a member of etcd, which ends with it. */
  static async startManaged(): Promise<BenchGroup> {
    const closing = new Closing();
    return await BenchGroup.#start(await startManagedGroup(closing), closing);
  }

  /** With etcd, each member in a network of its own, so that one can be cut off. */
  static async startInNetwork(): Promise<BenchGroup> {
    const closing = new Closing();
    const { fixture, network } = await startGroupNetwork(closing, names, [], ['--pre-vote']);
    return await BenchGroup.#start(fixture, closing, network);
  }

  static async #start(fixture: GroupFixture, closing: Closing, network?: NetworkNamespaces): Promise<BenchGroup> {
    try {
      // A lease of 0 is the default of the server, instead of the long one of tests.
      const servers = await fixture.group(names, { leaseMs: 0 });
      await servers[0]?.execute(database, 'CREATE TABLE probes (id INTEGER PRIMARY KEY)');
      const members = servers.map((server, index) => ({ name: names[index] as string, server }));
      return new BenchGroup(fixture, members, closing, network);
    } catch (error) {
      await closing.run();
      throw error;
    }
  }

  /** Takes the primary away, measures until another takes writes, brings it back, and checks that nothing is lost. */
  async failover(fault: Fault): Promise<Failover> {
    const { primary, others } = await this.#whole();
    const [other] = others as [Member];
    const writer = this.#writer(other.server);
    await writer.more(20);
    await sleep(Math.max(0, this.#settledAtMs - performance.now()));
    const startMs = performance.now();
    await this.#strike(primary, fault);
    const usedBefore = processorSeconds(process.pid);
    const firstWriteMs = (await this.#firstWrite(other.server)) - startMs;
    const cpuMicroseconds = microsecondsEach(usedBefore, 1);
    await writer.more(5);
    await this.#bringBack(primary, fault);
    this.#settledAtMs = performance.now() + settlingMs;
    await this.#whole();
    await writer.stop();
    await this.#assertKept(writer);
    const [decision = '{}'] = await untilDecisions(other.server);
    const { timings } = JSON.parse(decision) as Failover;
    return { firstWriteMs, cpuMicroseconds, pauseMs: writer.longestPauseMs, timings };
  }

  /** Hands the primary's place over under load. Returns milliseconds of the longest time without an acknowledgement. */
  async switchover(): Promise<number> {
    const { others } = await this.#whole();
    const [target, other] = others as [Member, Member];
    const writer = this.#writer(other.server);
    await writer.more(20);
    await (await other.server.client()).groups.switchover({ database, to: target.name, dryRun: false });
    await writer.more(20);
    await writer.stop();
    await this.#assertKept(writer);
    if (writer.failures.size > 0) {
      throw new Error(`writes failed during a switchover: ${[...writer.failures]}`);
    }
    return writer.longestPauseMs;
  }

  #writer(server: ServerProcess): SteadyWriter {
    this.#nextId += 1_000_000;
    return new SteadyWriter(this.#closing, server, this.#nextId);
  }

  /** Clients that come one after the other, none of which waits for those before: when the first of them was answered. */
  async #firstWrite(server: ServerProcess): Promise<number> {
    const client = await server.client();
    const controller = new AbortController();
    const { promise, resolve } = Promise.withResolvers<number>();
    for (const end = performance.now() + patienceMs; !controller.signal.aborted; await sleep(probeIntervalMs)) {
      if (performance.now() > end) {
        throw new Error('no write is accepted after the loss of the primary');
      }
      const { signal } = controller;
      const write = client.execute(database, [{ sql: 'INSERT INTO probes DEFAULT VALUES' }], { signal });
      void write.then(
        () => {
          resolve(performance.now());
          controller.abort();
        },
        () => {},
      );
    }
    return await promise;
  }

  /** Checks what one writer wrote, at a member that was not asked before, when all members have the same. */
  async #assertKept(writer: SteadyWriter): Promise<void> {
    await untilEqual(this.#members.map(({ server }) => server));
    const [first] = this.#members as [Member];
    const last = this.#nextId + 1_000_000;
    const rows = await first.server.query(
      database,
      `SELECT id FROM items WHERE id BETWEEN ${this.#nextId} AND ${last}`,
    );
    const present = new Set(rows.map(([id]) => Number(id)));
    const lost = writer.acknowledged.filter((id) => !present.has(id));
    if (lost.length > 0) {
      throw new Error(`${lost.length} of ${writer.acknowledged.length} acknowledged writes are lost`);
    }
  }

  async #strike({ name, server }: Member, fault: Fault): Promise<void> {
    if (fault === 'cut') {
      this.#network?.isolate(name);
      return;
    }
    for (const processId of fault === 'container' ? processTree(server.processId) : [server.processId]) {
      process.kill(processId, fault === 'stop' ? 'SIGSTOP' : 'SIGKILL');
    }
    // The processor time of a process that has ended is that of its parent.
    await until('the fault has happened', () => fault === 'stop' || !existsSync(`/proc/${server.processId}`));
  }

  async #bringBack(member: Member, fault: Fault): Promise<void> {
    if (fault === 'cut') {
      this.#network?.heal();
      // A switchover needs the returning node to reach etcd, which it does when it answers reads.
      await untilDecisions(member.server);
    } else if (fault !== 'stop') {
      await member.server.stop('SIGKILL');
      const { grpc, http } = member.server.ready;
      member.server = await this.#fixture.start(member.name, `--port=${grpc.port}`, `--http-port=${http.port}`);
    } else {
      process.kill(member.server.processId, 'SIGCONT');
    }
  }

  /** Resolves when there is a primary and all others follow it. */
  async #whole(): Promise<{ primary: Member; others: Member[] }> {
    for (const end = performance.now() + patienceMs; performance.now() < end; await sleep(20)) {
      const groups = await Promise.all(this.#members.map(({ server }) => untilGroup(server, () => true)));
      const [{ leader }] = groups as [(typeof groups)[number]];
      const primary = this.#members.find(({ server }) => server.ready.nodeId === leader);
      if (primary === undefined || groups.some((group) => group.leader !== leader)) {
        continue;
      }
      const others = this.#members.filter((member) => member !== primary);
      const { replicas } = await primary.server.database(database);
      if (replicas.length === others.length && replicas.every(({ durableTxId }) => durableTxId > 0)) {
        return { primary, others };
      }
    }
    throw new Error('the group did not become whole in time');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#closing.run();
  }
}
