/** Clients whose histories the checkers of test/histories judge. */
import { setTimeout as sleep } from 'node:timers/promises';
import { appendsOf, checkAcknowledged, elementNames } from '../histories/durability.ts';
import { checkLinearizability } from '../histories/linearizability.ts';
import { checkListAppend } from '../histories/list-append.ts';
import { type Call, type Key, operationsOf, type Step, type Value, type Violation } from '../histories/operation.ts';
import type { Answer, HistoryRecorder, RecordingClient } from '../histories/recorder.ts';
import { RandomSource } from '../random-source.ts';
import type { ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

/** Keys in each database. Those of different databases differ, so that one history covers all of them. */
const keys = 3;
/** Milliseconds between two calls of a client, which bound the length of a history. */
const defaultPaceMs = 10;
const failedPaceMs = 50;

/** Counts in each transaction that reads, so that reads go where writes go. */
const countRead = { sql: 'UPDATE reads SET n = n + 1' };
const readRegister = 'SELECT value FROM registers WHERE key = ?';
const writeRegister = 'UPDATE registers SET value = ? WHERE key = ?';
const append = 'INSERT INTO lists (key, element) VALUES (?, ?)';
const readList = 'SELECT element FROM lists WHERE key = ? ORDER BY position';

/** A database with the keys from `firstKey` on. */
interface Part {
  readonly database: string;
  readonly firstKey: number;
}

function partsOf(databases: readonly string[]): Part[] {
  return databases.map((database, index) => ({ database, firstKey: index * keys }));
}

/** Makes the tables. */
export async function prepareHistory(server: ServerProcess, databases: readonly string[]): Promise<void> {
  for (const part of partsOf(databases)) {
    await preparePart(server, part);
  }
}

async function preparePart(server: ServerProcess, { database, firstKey }: Part): Promise<void> {
  await server.execute(
    database,
    'CREATE TABLE registers (key INTEGER PRIMARY KEY, value INTEGER)',
    'CREATE TABLE lists (position INTEGER PRIMARY KEY, key INTEGER NOT NULL, element INTEGER NOT NULL)',
    'CREATE TABLE reads (n INTEGER NOT NULL)',
    'INSERT INTO reads VALUES (0)',
    ...Array.from({ length: keys }, (_, key) => `INSERT INTO registers VALUES (${firstKey + key}, NULL)`),
  );
}

/** Where a call goes: a database on the member with a name. */
interface Target extends Part {
  readonly name: string;
}

const clientsPerMember = 2;

interface Statement {
  readonly sql: string;
  readonly parameters?: readonly number[];
}

/** Runs statements as one transaction on the member with a name, and returns the rows of each. */
type Execute = (name: string, database: string, statements: readonly Statement[]) => Promise<Rows>;
type Rows = readonly (readonly unknown[][])[];

/** @param server the present process of a member */
export function executeOverGrpc(server: (name: string) => ServerProcess): Execute {
  return async (name, database, statements) => {
    const { results } = await (await server(name).client()).execute(database, statements);
    return results.map(({ rows }) => rows.map((row) => [...row]));
  };
}

interface WorkloadOptions {
  /** The members that have clients from the start. */
  readonly names: readonly string[];
  readonly databases: readonly string[];
  readonly execute: Execute;
  /** Milliseconds between two calls of a client. */
  readonly paceMs?: number;
}

/** Clients of several members, each of which does one thing after the other until it is stopped. */
export class HistoryWorkload {
  readonly #recorder: HistoryRecorder;
  readonly #options: WorkloadOptions;
  readonly #random: RandomSource;
  readonly #running: Promise<void>[] = [];
  /** The members whose clients continue. */
  readonly #names = new Set<string>();
  readonly #parts: readonly Part[];
  #used: readonly Part[];
  /** Answers that clients got, by member and database. */
  readonly #answered = new Map<string, number>();
  #next = 0;

  constructor(recorder: HistoryRecorder, options: WorkloadOptions) {
    this.#parts = partsOf(options.databases);
    this.#used = this.#parts;
    this.#recorder = recorder;
    this.#options = options;
    this.#random = new RandomSource(1);
    for (const name of options.names) {
      this.addClients(name);
    }
  }

  addClients(name: string): void {
    this.#names.add(name);
    this.#running.push(...Array.from({ length: clientsPerMember }, () => this.#run(name)));
  }

  /** The clients of a member end after their running calls. */
  removeClients(name: string): void {
    this.#names.delete(name);
  }

  /** From now on, clients use only these databases. */
  use(databases: readonly string[]): void {
    this.#used = this.#parts.filter(({ database }) => databases.includes(database));
  }

  /** Waits until clients of each of these members have got so many more answers, an equal share from each used database. */
  async more(count: number, names: readonly string[]): Promise<void> {
    const counters = names.flatMap((name) => this.#used.map(({ database }) => `${name}/${database}`));
    const wanted = counters.map((counter) => [counter, this.#count(counter) + count / this.#used.length] as const);
    await until(
      () => `clients get answers: ${JSON.stringify([...this.#answered])}`,
      () => wanted.every(([counter, least]) => this.#count(counter) >= least),
    );
  }

  /** Like `more`, but the clients of one of these members are enough. */
  async moreOnAny(count: number, names: readonly string[]): Promise<void> {
    const total = (name: string) =>
      this.#used.reduce((sum, { database }) => sum + this.#count(`${name}/${database}`), 0);
    const wanted = names.map((name) => [name, total(name) + count] as const);
    await until('the clients of a member get answers', () => wanted.some(([name, least]) => total(name) >= least));
  }

  #count(counter: string): number {
    return this.#answered.get(counter) ?? 0;
  }

  async stop(): Promise<void> {
    this.#names.clear();
    await Promise.all(this.#running);
  }

  async #run(name: string): Promise<void> {
    const client = this.#recorder.client({ node: name, ackLevel: 'quorum' });
    const { paceMs = defaultPaceMs } = this.#options;
    while (this.#names.has(name)) {
      const part = this.#used[this.#random.int(0, this.#used.length - 1)] as Part;
      const answer = await this.#step(client, { ...part, name });
      if (answer !== undefined) {
        const counter = `${name}/${part.database}`;
        this.#answered.set(counter, this.#count(counter) + 1);
      }
      await sleep(answer === undefined ? Math.max(failedPaceMs, paceMs) : paceMs);
    }
  }

  #step(client: RecordingClient, target: Target): Promise<Answer | undefined> {
    const key = target.firstKey + this.#random.int(0, keys - 1);
    const kind = this.#random.int(0, 4);
    this.#next += 1;
    const value = this.#next;
    switch (kind) {
      case 0:
        return client.run({ f: 'write', key, value }, () => this.#write(target, key, value));
      case 1:
        return client.run({ f: 'read', key, value: null }, () => this.#read(target, key), {
          readLevel: 'linearizable',
        });
      case 2:
        return this.#local(client, target);
      default:
        return this.#transaction(client, target, key, value);
    }
  }

  async #write(target: Target, key: number, value: number): Promise<Answer> {
    await this.#execute(target, [{ sql: writeRegister, parameters: [value, key] }]);
    return {};
  }

  async #read(target: Target, key: number): Promise<Answer> {
    const [, values] = await this.#execute(target, [countRead, { sql: readRegister, parameters: [key] }]);
    const value = values?.[0]?.[0] ?? null;
    return { call: { f: 'read', key, value: value === null ? null : Number(value) } };
  }

  /** What this member shows, however old. */
  #local(client: RecordingClient, target: Target): Promise<Answer | undefined> {
    const steps = Array.from({ length: keys }, (_, key): Step => ['r', target.firstKey + key, null]);
    const work = async () => {
      const statements = steps.map(([, key]) => ({ sql: readList, parameters: [Number(key)] }));
      return { call: withReads(steps, await this.#execute(target, statements)) };
    };
    return client.run({ f: 'txn', steps }, work, { readLevel: 'any' });
  }

  #transaction(client: RecordingClient, target: Target, key: number, element: number): Promise<Answer | undefined> {
    const steps: Step[] = [
      ['append', key, element],
      ['r', key, null],
      ['r', target.firstKey + ((key + 1) % keys), null],
    ];
    const work = async () => {
      const statements = steps.map(([f, of]) =>
        f === 'append'
          ? { sql: append, parameters: [Number(of), element] }
          : { sql: readList, parameters: [Number(of)] },
      );
      return { call: withReads(steps, await this.#execute(target, statements)) };
    };
    return client.run({ f: 'txn', steps }, work);
  }

  #execute({ name, database }: Target, statements: readonly Statement[]): Promise<Rows> {
    return this.#options.execute(name, database, statements);
  }
}

/** What is wrong with a history, with what a member shows in the end. */
export async function judgeHistory(
  recorder: HistoryRecorder,
  server: ServerProcess,
  databases: readonly string[],
): Promise<Violation[]> {
  const operations = operationsOf(recorder.events);
  const lists = databases.map((database) => server.query(database, 'SELECT key, element FROM lists ORDER BY position'));
  const groups = Map.groupBy((await Promise.all(lists)).flat(), ([key]) => Number(key));
  const final = new Map<Key, Value[]>(
    [...groups].map(([key, own]) => [key, own.map(([, element]) => Number(element))]),
  );
  const mayBeLost = new Set<string>();
  return [
    ...checkLinearizability(operations),
    ...checkListAppend(operations, { final }),
    ...checkAcknowledged(appendsOf(operations), { present: elementNames(final), saved: new Set(), mayBeLost }),
  ];
}

function withReads(steps: readonly Step[], results: Rows): Call {
  const read = (step: Step, rows: readonly unknown[][] = []): Step =>
    step[0] === 'r' ? ['r', step[1], rows.map(([element]) => Number(element))] : step;
  return { f: 'txn', steps: steps.map((step, i) => read(step, results[i])) };
}
