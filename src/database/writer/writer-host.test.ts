import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { MessageChannel, type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { hasCode, TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { TransactionLog } from '../../log/interface.ts';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import type { FromDataThread, FromWriter, ToDataThread } from './data-thread-messages.ts';
import { SharedPositions } from './shared-positions.ts';
import { ThreadSignals } from './thread-signals.ts';
import { WriterHost } from './writer-host.ts';
import type { BeginReplyValue, WriterReply, WriterRequest } from './writer-messages.ts';

const createTable = [{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }];

/** Writers on this thread, so that a test can put a defect into them. It takes the place of the node. */
class Writers implements Disposable {
  readonly host: WriterHost;
  readonly #folder = new TestFolder();
  readonly #channel = new MessageChannel();
  readonly #ids: number[] = [];
  readonly #received: FromDataThread[] = [];

  constructor({ isOfProgram = false } = {}) {
    this.host = new WriterHost({ port: this.#channel.port1, signals: new ThreadSignals().buffer }, { isOfProgram });
  }

  /** The folder above the content of each writer. */
  get directory(): string {
    return path.dirname(this.#folder.context('database').directory);
  }

  open(id: number): void {
    const { directory, name, origin, limits } = this.#folder.context(`database-${id}`);
    mkdirSync(directory);
    const role = { role: 'primary', term: 1, primary: '' } as const;
    const start = { directory, name, origin, limits, role, positions: new SharedPositions().buffer, neededFrom: 1 };
    this.#ids.push(id);
    this.post([id, 'open', { start, requests: [] }]);
  }

  post(message: ToDataThread, transfer: MessagePort[] = []): void {
    this.#channel.port2.postMessage(message, transfer);
    this.host.receiveMessages();
  }

  /** Sends a request, and waits for its reply or for the end of the writer. */
  async request(id: number, request: WriterRequest): Promise<WriterReply | undefined> {
    const find = () => this.#from(id).flatMap(({ replies = [] }) => replies.filter(([to]) => to === request[1]))[0];
    this.post([id, 'requests', [request]]);
    await until('the writer has answered or ended', () => find() !== undefined || this.crashOf(id) !== undefined);
    return find();
  }

  /** The message of the error that has ended a writer, if any. */
  crashOf(id: number): string | undefined {
    return this.#from(id).find(({ crashed }) => crashed !== undefined)?.crashed?.message;
  }

  #from(id: number): FromWriter[] {
    const { port2 } = this.#channel;
    for (let next = receiveMessageOnPort(port2); next !== undefined; next = receiveMessageOnPort(port2)) {
      this.#received.push(next.message);
    }
    return this.#received.filter(([writer]) => writer === id).map(([, message]) => message);
  }

  [Symbol.dispose](): void {
    for (const id of this.#ids) {
      this.post([id, 'discard']);
    }
    this.#channel.port1.close();
    this.#folder[Symbol.dispose]();
  }
}

/** Breaks I1 in the next commit. */
function skipNextSync(t: TestContext): void {
  t.mock.method(TransactionLog.prototype, 'sync', () => {}, { times: 1 });
}

test('a failed assertion in a batch ends its database, and another one on the same thread continues', async (t) => {
  using writers = new Writers();
  writers.open(1);
  writers.open(2);
  skipNextSync(t);
  assert.equal(await writers.request(1, ['transact', 1, createTable, false]), undefined);
  assert.equal(writers.crashOf(1), 'invariant broken: I1: a batch is durable before it commits');
  assert.equal((await writers.request(2, ['transact', 1, createTable, false]))?.[1], null);
  assert.equal(writers.crashOf(2), undefined);
});

test('a failed assertion in the commit of a client on another port ends only its database', async (t) => {
  using writers = new Writers();
  writers.open(1);
  writers.open(2);
  const { port1: client, port2: attached } = new MessageChannel();
  t.after(() => client.close());
  writers.post([1, 'requests', [['call', 1, 'attach', attached]]], [attached]);
  client.postMessage([['begin', 1, undefined]]);
  const [replies] = (await once(client, 'message')) as [WriterReply[]];
  const [transaction] = (replies[0] as WriterReply)[2] as BeginReplyValue;
  skipNextSync(t);
  client.postMessage([
    ['run', 2, transaction, createTable[0], false],
    ['commit', 3, transaction],
  ]);
  await until('the writer has ended', () => writers.crashOf(1) !== undefined);
  assert.match(writers.crashOf(1) ?? '', /^invariant broken: I1: /);
  assert.equal((await writers.request(2, ['transact', 1, createTable, false]))?.[1], null);
});

test('an unexpected error after a batch was logged ends the writer, so that its clients do not wait forever', async (t) => {
  using writers = new Writers();
  writers.open(1);
  const fail = () => assert.fail('cannot read the terms');
  t.mock.method(PrimaryConnection.prototype, 'termStarts', fail, { times: 1 });
  assert.equal(await writers.request(1, ['transact', 1, createTable, false]), undefined);
  assert.equal(writers.crashOf(1), 'cannot read the terms');
});

test('a write of a program is in doubt, and is not sent again, when its writer ends after logging it', (t) => {
  using writers = new Writers({ isOfProgram: true });
  writers.open(1);
  const channel = writers.host.connect({
    directory: writers.directory,
    claimWriter: () => assert.fail('the write was sent again'),
    functions: () => [],
  });
  skipNextSync(t);
  channel.post([['transact', 1, createTable, true]]);
  assert.throws(() => channel.receive(0), hasCode('COMMIT_IN_DOUBT'));
});
