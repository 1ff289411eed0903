import type { TransactResult } from '../../../src/database/interface.ts';
import { type ErrorCode, isQuorateError, QuorateError } from '../../../src/errors/interface.ts';
import type { Statement } from '../../../src/sqlite/interface.ts';
import type { Call, Position, ReadLevel, Step, Value } from '../../histories/operation.ts';
import { type Answer, HistoryRecorder, type RecordingClient } from '../../histories/recorder.ts';
import { includes } from '../../histories/sessions.ts';
import type { Chance } from '../chance.ts';
import { world } from '../simulated-time.ts';
import type { CallOptions } from './calls.ts';
import type { DatabasePlan } from './group-plan.ts';
import { type GroupWorld, noAnswer, sleep, until, upstreamOf } from './group-world.ts';
import type { MemberCopy } from './member-copy.ts';
import type { MemberNode } from './member-node.ts';

const schema: readonly Statement[] = [
  { sql: 'CREATE TABLE IF NOT EXISTS register (key INTEGER PRIMARY KEY, value INTEGER)' },
  { sql: 'CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY, list INTEGER, element TEXT UNIQUE)' },
];

const registers = 2;
const lists = 3;
const writers = 2;
/** Clients that only read: whoever writes waits long where no primary is, and would see little of it. */
const readers = 1;
/** Milliseconds after which a client gives a call up. */
const clientLimitMs = 4_000;
const readLimitMs = 400;

/** Errors that alarm whoever gets them. */
const alarming: ReadonlySet<ErrorCode> = new Set(['INTERNAL', 'LOG_CORRUPT', 'DATABASE_CORRUPT', 'PROTOCOL_ERROR']);

interface Session {
  readonly client: RecordingClient;
  seen: Position;
}

/** The clients of one database. They write to, and read from, any member, and note what they were told. */
export class GroupClients {
  readonly history = new HistoryRecorder({ capacity: 20_000 });
  readonly #world: GroupWorld;
  readonly #plan: DatabasePlan;
  readonly #copies: () => readonly MemberCopy[];
  readonly #chance: Chance;
  readonly #running: Promise<void>[] = [];
  #next = 1;
  #isOver = false;
  #isOnBreak = false;

  /** @param copies returns those that take requests now */
  constructor(groupWorld: GroupWorld, plan: DatabasePlan, copies: () => readonly MemberCopy[], chance: Chance) {
    this.#world = groupWorld;
    this.#plan = plan;
    this.#copies = copies;
    this.#chance = chance;
  }

  get #nodes(): readonly MemberNode[] {
    return this.#copies().map(({ node }) => node);
  }

  createTables(): Promise<void> {
    return until(this.#world, () => this.#transact(this.#chance.pick(this.#nodes), schema).then(Boolean, () => false));
  }

  start(): void {
    for (let client = 0; client < writers + readers; client += 1) {
      this.#running.push(this.#run(client < writers ? 'writer' : 'reader'));
    }
    if (this.#plan.isRarelyUsed) {
      void this.#takeBreaks();
    }
  }

  /** Resolves when no client waits for an answer any more. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#running);
  }

  /** Writes at one member until that succeeds. Returns the position of the write. */
  async probeWrite(node = this.#chance.pick(this.#nodes)): Promise<Position> {
    const session = this.#newSession();
    await until(this.#world, () => this.#write(session, node, { f: 'write', key: 1, value: this.#newValue() }));
    return session.seen;
  }

  /** Appends to a list at one member, whatever becomes of it. */
  async writeOnce(node: MemberNode): Promise<void> {
    await this.#write(this.#newSession(), node, { f: 'txn', steps: this.#steps() });
  }

  /** Writes and reads at each member until that succeeds. */
  async probeAll(): Promise<void> {
    const session = this.#newSession();
    for (const node of this.#nodes) {
      await this.probeWrite(node);
      await until(this.#world, () => this.#read(session, node, { f: 'read', key: 1, value: null }, 'linearizable'));
    }
  }

  #newSession(): Session {
    return { client: this.history.client(), seen: { term: 0, txId: 0 } };
  }

  async #takeBreaks(): Promise<void> {
    while (!this.#isOver) {
      await sleep(this.#world, this.#chance.between(100, this.#isOnBreak ? 4_000 : 1_500));
      this.#isOnBreak = !this.#isOnBreak;
    }
  }

  async #run(kind: 'writer' | 'reader'): Promise<void> {
    const chance = this.#chance;
    const session = this.#newSession();
    for (;;) {
      await sleep(this.#world, chance.happens(0.1) ? chance.between(100, 1_500) : chance.between(0, 120));
      if (this.#isOver) {
        return;
      }
      const up = this.#isOnBreak ? [] : this.#nodes.filter(({ running }) => running?.isReady);
      if (up.length > 0 && kind === 'reader') {
        const call: Call = { f: 'read', key: chance.integer(1, registers), value: null };
        await this.#read(session, chance.pick(up), call, 'linearizable');
      } else if (up.length > 0) {
        await this.#act(session, chance.pick(up));
      }
    }
  }

  async #act(session: Session, node: MemberNode): Promise<void> {
    const chance = this.#chance;
    const kind = chance.between(0, 1);
    const key = chance.integer(1, registers);
    if (kind < 0.22) {
      await this.#write(session, node, { f: 'write', key, value: this.#newValue() });
    } else if (kind < 0.3) {
      const expected = chance.integer(Math.max(1, this.#next - 20), this.#next);
      await this.#write(session, node, { f: 'cas', key, expected, replacement: this.#newValue() });
    } else if (kind < 0.55) {
      await this.#write(session, node, { f: 'txn', steps: this.#steps() });
    } else {
      const level = chance.pick(['any', 'session', 'linearizable', 'linearizable'] as const);
      const isList = chance.happens(0.4);
      const call: Call = isList
        ? { f: 'txn', steps: [['r', chance.integer(1, lists), null]] }
        : { f: 'read', key, value: null };
      await this.#read(session, node, call, level);
    }
  }

  #newValue(): number {
    this.#next += 1;
    return this.#next;
  }

  #steps(): Step[] {
    const chance = this.#chance;
    const count = chance.integer(1, 3);
    return Array.from({ length: count }, (_, index): Step => {
      const list = chance.integer(1, lists);
      return index > 0 && chance.happens(0.5) ? ['r', list, null] : ['append', list, `e${this.#newValue()}`];
    });
  }

  /** Returns whether the write was acknowledged. */
  async #write(session: Session, node: MemberNode, call: Call): Promise<boolean> {
    const run = async (): Promise<Answer> => {
      const result = await this.#transact(node, statementsOf(call));
      return { call: answered(call, result), node: node.name, position: result.position };
    };
    return this.#note(session, await session.client.run(call, run, { ackLevel: this.#plan.acks.level }));
  }

  #transact(node: MemberNode, statements: readonly Statement[]): Promise<TransactResult> {
    const options = { to: node, limitMs: clientLimitMs, silence: noAnswer('COMMIT_IN_DOUBT', node.name) };
    return this.#call(options, () => node.requireServer().access(this.#plan.name).transact(statements));
  }

  /** Returns whether the read was answered. */
  async #read(session: Session, node: MemberNode, call: Call, level: ReadLevel): Promise<boolean> {
    const after = level === 'session' && session.seen.txId > 0 ? session.seen : undefined;
    const run = async () => {
      const answer = await this.#readAt(node, call, level).catch((error: unknown) => {
        if (!isQuorateError(error) || error.code !== 'WRONG_ROLE') {
          throw error;
        }
        // A replica refuses linearizable reads, and clients then turn to its primary.
        return this.#readAt(this.#world.node(upstreamOf(node.copy(this.#plan.name).managed?.settings)), call, level);
      });
      if (after !== undefined && !includes(answer.position, after)) {
        throw new QuorateError('WAIT_TIMEOUT', `${node.name} does not show what the session knows yet`);
      }
      return answer;
    };
    return this.#note(session, await session.client.run(call, run, { readLevel: level, ...(after && { after }) }));
  }

  async #readAt(node: MemberNode, call: Call, level: ReadLevel): Promise<Answer & { readonly position: Position }> {
    const options = { to: node, limitMs: readLimitMs, silence: noAnswer('UNAVAILABLE', node.name) };
    const consistency = level === 'linearizable' ? { level } : undefined;
    const read = () => node.requireServer().access(this.#plan.name).read(statementsOf(call), { consistency });
    const result = await this.#call(options, read);
    return { call: answered(call, result), node: node.name, position: result.position };
  }

  async #call<T>(options: Pick<CallOptions, 'to' | 'limitMs' | 'silence'>, run: () => Promise<T>): Promise<T> {
    const { calls, nodes } = this.#world;
    try {
      return await calls.make({ ...options, from: { name: 'client', process: world }, isLossy: false }, run);
    } catch (error) {
      if (isQuorateError(error) && alarming.has(error.code)) {
        nodes.onDefect(`a client of ${this.#plan.name} was told ${error.code}: ${error.message}`);
      }
      throw error;
    }
  }

  /** Notes the end of a call in its session and in the trace. Returns whether it was answered. */
  #note(session: Session, answer: Answer | undefined): boolean {
    if (answer?.position !== undefined && includes(answer.position, session.seen)) {
      session.seen = answer.position;
    }
    const { type, call, error = '', position, process } = this.history.events.at(-1) ?? {};
    const what = `${process} ${type} ${JSON.stringify(call)} ${error} ${position?.term ?? ''}:${position?.txId ?? ''}`;
    this.#world.nodes.trace.add('client', `${this.#plan.name} ${what}`);
    return answer !== undefined;
  }
}

function statementsOf(call: Call): Statement[] {
  switch (call.f) {
    case 'write':
      return [
        {
          sql: 'INSERT INTO register VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value',
          parameters: [call.key, call.value],
        },
      ];
    case 'cas':
      return [
        {
          sql: 'UPDATE register SET value = ? WHERE key = ? AND value = ?',
          parameters: [call.replacement, call.key, call.expected],
        },
      ];
    case 'txn':
      return call.steps.map(([f, list, element]) =>
        f === 'append'
          ? { sql: 'INSERT INTO item (list, element) VALUES (?, ?)', parameters: [list, element] }
          : { sql: 'SELECT element FROM item WHERE list = ? ORDER BY id', parameters: [list] },
      );
    case 'read':
      return [{ sql: 'SELECT value FROM register WHERE key = ?', parameters: [call.key] }];
  }
}

/** A call with what it has read. @throws QuorateError CONSTRAINT_VIOLATION for a compare-and-set that found another value */
function answered(call: Call, { results }: Pick<TransactResult, 'results'>): Call {
  if (call.f === 'cas' && results[0]?.changes === 0) {
    throw new QuorateError('CONSTRAINT_VIOLATION', 'another value was found');
  }
  if (call.f === 'read') {
    return { ...call, value: (results[0]?.rows[0]?.[0] as Value | undefined) ?? null };
  }
  if (call.f !== 'txn') {
    return call;
  }
  const steps = call.steps.map(
    (step, index): Step =>
      step[0] === 'append' ? step : ['r', step[1], (results[index]?.rows ?? []).map(([element]) => element as Value)],
  );
  return { f: 'txn', steps };
}
