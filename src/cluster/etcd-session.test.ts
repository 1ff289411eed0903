import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { createNodeRuntime, nullLogger } from '../runtime/interface.ts';
import { rangeRequest } from './etcd-requests.ts';
import { EtcdMember, EtcdSession } from './etcd-session.ts';

/** Milliseconds that a request may take over all members. */
const timeoutMs = 2_000;

/** A session with three members, of which each does what the test says, by a clock that only waiting moves. */
class Members {
  /** The members that were asked, by their ports. */
  asked: number[] = [];
  silent: readonly number[] = [];
  refusing: readonly number[] = [];
  dead: readonly number[] = [];
  /** Members whose connection another call closes, from their second attempt on. */
  interrupted: readonly number[] = [];
  #nowMs = 0;
  readonly #session: EtcdSession;

  constructor() {
    const clock = { nowMs: () => this.#nowMs, monotonicMs: () => this.#nowMs };
    const { timers, ...runtime } = createNodeRuntime(nullLogger);
    const sleep = async (ms: number) => this.pass(ms);
    const security = { kind: 'plain', beyondLoopback: false } as const;
    const addresses = [1, 2, 3].map((port) => ({ host: '127.0.0.1', port, security }));
    this.#session = new EtcdSession(
      { addresses: () => addresses, timeoutMs },
      { ...runtime, clock, timers: { ...timers, sleep } },
    );
  }

  pass(ms: number): void {
    this.#nowMs += ms;
  }

  /** Makes a request. Returns the port of the member that answered. */
  request(): Promise<number> {
    return this.#session.withFailover(async ({ member }) => {
      const port = Number(member.name.split(':')[1]);
      const isInterrupted = this.interrupted.includes(port) && this.asked.includes(port);
      this.asked.push(port);
      if (isInterrupted) {
        throw failure(status.UNAVAILABLE, 'Channel closed before call started');
      }
      if (this.silent.includes(port)) {
        this.pass(this.#session.memberTimeoutMs);
        throw failure(status.DEADLINE_EXCEEDED, 'Deadline exceeded');
      }
      if (this.refusing.includes(port)) {
        throw failure(status.UNAVAILABLE, 'etcdserver: no leader');
      }
      if (this.dead.includes(port)) {
        throw failure(status.UNAVAILABLE, 'No connection established. Last error: connect ECONNREFUSED');
      }
      return port;
    });
  }
}

function failure(code: status, details: string): ServiceError {
  return Object.assign(new Error(details), { code, details, metadata: new Metadata() });
}

test('a member that was silent is not asked again while the others have no leader', async () => {
  const members = new Members();
  members.silent = [1];
  members.refusing = [2, 3];
  await assert.rejects(members.request(), { code: 'COORDINATOR_UNAVAILABLE' });
  const every = /127.0.0.1:1: no answer in time; .*no leader; .*no leader/;
  await assert.rejects(members.request(), { code: 'COORDINATOR_UNAVAILABLE', message: every });
  assert.deepEqual(members.asked.slice(0, 5), [1, 2, 3, 2, 3]);
  assert.equal(members.asked.lastIndexOf(1), 0);
});

test('a member that was silent is asked when all are, and when its time is over', async () => {
  const members = new Members();
  members.silent = [1, 2, 3];
  await assert.rejects(members.request(), { code: 'COORDINATOR_UNAVAILABLE' });
  assert.deepEqual(members.asked, [1, 2, 3]);
  members.silent = [2, 3];
  members.asked = [];
  assert.equal(await members.request(), 1);
  members.silent = [1];
  assert.equal(await members.request(), 2);
  members.pass(10_000);
  members.silent = [2, 3];
  assert.equal(await members.request(), 1);
});

test('when the others were silent while they chose a leader, they are asked again, and not only the dead one', async () => {
  const members = new Members();
  members.dead = [1];
  members.silent = [2, 3];
  await assert.rejects(members.request(), { code: 'COORDINATOR_UNAVAILABLE' });
  members.silent = [];
  assert.notEqual(await members.request(), 1);
});

test('a call whose connection is closed after the failure of another call reports that failure', async () => {
  const security = { kind: 'plain', beyondLoopback: false } as const;
  using member = new EtcdMember({ host: '127.0.0.1', port: 1, security }, createNodeRuntime(nullLogger).clock);
  const waiting = member.send(rangeRequest({ key: Buffer.from('key'), limit: 1n }), new Metadata(), timeoutMs);
  member.disconnect(failure(status.UNAVAILABLE, 'connect ECONNREFUSED'));
  await assert.rejects(waiting, { details: 'connect ECONNREFUSED' });
});

test('a connection that another call has closed does not hide why the member failed before', async () => {
  const members = new Members();
  members.dead = [1, 2, 3];
  members.interrupted = [1];
  await assert.rejects(members.request(), { message: /127.0.0.1:1: [^;]*ECONNREFUSED;/ });
});
