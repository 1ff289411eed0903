/** The coordinator in an etcd cluster of three real members: its contract, and what the cluster may lose. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Coordinator, CoordinatorSettings } from '../../src/cluster/interface.ts';
import { isQuorateError } from '../../src/errors/interface.ts';
import { TestAuthority } from '../certificates.ts';
import { until, within } from '../until.ts';
import { freshPrefix, opened, testContract } from './contract.ts';
import { EtcdCluster, etcdMissing } from './etcd-cluster.ts';
import { Mirrored } from './mirrored.ts';
import { coordinatorSettings } from './settings.ts';

function settingsOf(cluster: EtcdCluster, more: Partial<CoordinatorSettings> = {}): CoordinatorSettings {
  return coordinatorSettings({ coordinator: 'etcd', etcdEndpoints: cluster.endpoints, ...more });
}

/** Does something until the coordinator answers. */
async function patiently<Result>(call: () => Promise<Result>): Promise<Result> {
  let result: { value: Result } | undefined;
  await until('an answer of the coordinator', async () => {
    try {
      result = { value: await call() };
      return true;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'COORDINATOR_UNAVAILABLE') {
        return false;
      }
      throw error;
    }
  });
  return (result as { value: Result }).value;
}

/** Renews a key all the time. */
class Renewal {
  readonly #done: Promise<void>;
  #stopped = false;
  /** Milliseconds between two renewals that etcd confirmed, at most. */
  longestGapMs = 0;

  constructor(coordinator: Coordinator, key: string) {
    this.#done = this.#run(coordinator, key);
    this.#done.catch(() => {});
  }

  stop(): Promise<void> {
    this.#stopped = true;
    return this.#done;
  }

  async #run(coordinator: Coordinator, key: string): Promise<void> {
    for (let renewedAtMs = performance.now(); !this.#stopped; await sleep(100)) {
      await patiently(() => coordinator.renew([], [{ key, value: '' }]));
      this.longestGapMs = Math.max(this.longestGapMs, performance.now() - renewedAtMs);
      renewedAtMs = performance.now();
    }
  }
}

describe('etcd', { skip: etcdMissing }, () => {
  let cluster: EtcdCluster;
  before(async () => {
    cluster = await EtcdCluster.start();
  });
  after(() => cluster.stop());

  testContract({
    name: 'etcd',
    // A busy machine also delays the members, which then elect another leader.
    settings: () => settingsOf(cluster, { coordinatorTimeoutMs: 20_000 }),
  });

  test('renewals, mirrors and commits go on while members die one after the other, the leader first', async (t) => {
    const coordinator = await opened(t, settingsOf(cluster));
    const prefix = freshPrefix();
    const seen = new Mirrored(t, coordinator, prefix);
    const renewal = new Renewal(coordinator, `${prefix}beat`);
    await seen.until('beat');
    let revision = 0;
    const leader = cluster.leader();
    for (const [i, member] of [leader, ...cluster.members.filter((other) => other !== leader)].entries()) {
      await cluster.kill(member);
      const key = `${prefix}${i}`;
      await patiently(async () => {
        if ((await coordinator.get(key)) === undefined) {
          await coordinator.commit([{ key, changedRevision: 0 }], [{ key, value: '' }]);
        }
      });
      await seen.until(`${i}`);
      const view = await patiently(() => coordinator.list(prefix));
      assert.ok(view.revision > revision);
      revision = view.revision;
      cluster.startMember(member);
      await cluster.untilHealthy();
    }
    await renewal.stop();
    assert.equal(seen.completeUpdates, 1);
    assert.ok(renewal.longestGapMs < 10_000, `${renewal.longestGapMs} ms between two renewals`);
  });

  test('without a majority every call fails in its time and names the members; afterwards all goes on', async (t) => {
    const timeoutMs = 1_000;
    const coordinator = await opened(t, settingsOf(cluster, { coordinatorTimeoutMs: timeoutMs }));
    const prefix = freshPrefix();
    const seen = new Mirrored(t, coordinator, prefix);
    await coordinator.commit([], [{ key: `${prefix}before`, value: '' }]);
    await seen.until('before');
    const stopped = cluster.members.slice(0, 2);
    t.after(() => cluster.signal(stopped, 'SIGCONT'));
    await cluster.suspend(...stopped);
    for (const call of [
      () => coordinator.get(`${prefix}before`),
      () => coordinator.list(prefix),
      () => coordinator.commit([], [{ key: `${prefix}meanwhile`, value: '' }]),
      () => coordinator.renew([], [{ key: `${prefix}beat`, value: '' }]),
    ]) {
      const refused = assert.rejects(call(), (error) => {
        assert.ok(isQuorateError(error) && error.code === 'COORDINATOR_UNAVAILABLE', String(error));
        assert.match(error.message, new RegExp(`127.0.0.1:${cluster.members[0]?.clientPort}`));
        return true;
      });
      await within(timeoutMs + 500, refused);
    }
    cluster.signal(stopped, 'SIGCONT');
    await patiently(() => coordinator.renew([], [{ key: `${prefix}beat`, value: '' }]));
    await patiently(() => coordinator.commit([], [{ key: `${prefix}after`, value: '' }]));
    await seen.until('after');
  });

  test('a mirror leaves a member that stands still, also if its node makes no calls', async (t) => {
    const writer = await opened(t, settingsOf(cluster));
    const coordinator = await opened(t, settingsOf(cluster));
    const prefix = freshPrefix();
    const seen = new Mirrored(t, coordinator, prefix);
    await coordinator.commit([], [{ key: `${prefix}before`, value: '' }]);
    await seen.until('before');
    for (const [i, member] of cluster.members.entries()) {
      await cluster.suspend(member);
      t.after(() => cluster.signal([member], 'SIGCONT'));
      await patiently(() => writer.commit([], [{ key: `${prefix}${i}`, value: '' }]));
      await seen.until(`${i}`);
      cluster.signal([member], 'SIGCONT');
      await cluster.untilHealthy();
    }
  });

  test('mirrors outlive the compaction of what they have not seen, and a restart of the whole cluster', async (t) => {
    const coordinator = await opened(t, settingsOf(cluster));
    const prefix = freshPrefix();
    const seen = new Mirrored(t, coordinator, prefix);
    const first = await coordinator.commit([], [{ key: `${prefix}first`, value: '' }]);
    await seen.until('first');
    await cluster.terminate(...cluster.members);
    await assert.rejects(coordinator.get(`${prefix}first`), { code: 'COORDINATOR_UNAVAILABLE' });
    for (const member of cluster.members) {
      cluster.startMember(member);
    }
    await cluster.untilHealthy();
    cluster.control(['put', `/quorate/${prefix}second`, 'from elsewhere']);
    cluster.control(['del', `/quorate/${prefix}first`]);
    const { revision } = await patiently(() => coordinator.list(prefix));
    assert.ok(revision > first.revision);
    cluster.control(['compact', String(revision)]);
    await seen.until('second');
    await until('the deletion is seen', () => !seen.entries.has(`${prefix}first`));
    await patiently(() => coordinator.commit([], [{ key: `${prefix}third`, value: '' }]));
    await seen.until('third');
  });

  test('nodes with different prefixes share an etcd cluster without seeing each other', async (t) => {
    const one = await opened(t, settingsOf(cluster, { etcdPrefix: '/one/' }));
    const other = await opened(t, settingsOf(cluster, { etcdPrefix: '/other/' }));
    await one.commit([], [{ key: 'key', value: 'of one' }]);
    assert.equal(await other.get('key'), undefined);
    assert.deepEqual((await other.list('')).entries, []);
    assert.deepEqual(
      (await one.list('')).entries.map(({ key, value }) => [key, value]),
      [['key', 'of one']],
    );
  });
});

describe('etcd with TLS and users', { skip: etcdMissing }, () => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-etcd-tls-'));
  let cluster: EtcdCluster;
  let authority: TestAuthority;
  let tls: Partial<CoordinatorSettings>;
  const user = { etcdUsername: 'quorate', etcdPassword: 'secret of quorate' };

  before(async () => {
    authority = await TestAuthority.create(path.join(root, 'authority'));
    const member = await authority.issue('member');
    const client = await authority.issue('client');
    tls = { etcdCa: authority.caPath, etcdCert: client.certPath, etcdKey: client.keyPath };
    cluster = await EtcdCluster.start({ size: 1, certificate: member });
    for (const command of [
      'user add root:root',
      'user grant-role root root',
      'role add quorate',
      'role grant-permission quorate --prefix=true readwrite /quorate/',
    ]) {
      cluster.control(command.split(' '));
    }
    cluster.control(['user', 'add', `${user.etcdUsername}:${user.etcdPassword}`]);
    cluster.control(['user', 'grant-role', user.etcdUsername, 'quorate']);
    cluster.control(['auth', 'enable']);
  });
  after(async () => {
    await cluster.stop();
    rmSync(root, { recursive: true, force: true });
  });

  test('a certificate and a user are enough for everything, also after etcd has forgotten the token', async (t) => {
    const coordinator = await opened(t, settingsOf(cluster, { ...tls, ...user }));
    const prefix = freshPrefix();
    const seen = new Mirrored(t, coordinator, prefix);
    await coordinator.commit([], [{ key: `${prefix}before`, value: '' }]);
    await seen.until('before');
    await cluster.kill(...cluster.members);
    for (const member of cluster.members) {
      cluster.startMember(member);
    }
    await patiently(() => coordinator.renew([], [{ key: `${prefix}beat`, value: '' }]));
    await patiently(() => coordinator.commit([], [{ key: `${prefix}after`, value: '' }]));
    await seen.until('after');
  });

  test('what is wrong with certificates and users is told, with the option to change', async (t) => {
    const stranger = await TestAuthority.create(path.join(root, 'stranger'));
    const strange = await stranger.issue('client');
    const wrong = [
      [{ ...tls, ...user, etcdCa: stranger.caPath }, /--etcd-ca/],
      [{ ...tls, ...user, etcdCert: strange.certPath, etcdKey: strange.keyPath }, /--etcd-cert/],
      [{ ...user, etcdCa: authority.caPath }, /--etcd-cert/],
      [{ ...tls, ...user, etcdPassword: 'wrong' }, /--etcd-password/],
      [tls, /--etcd-username/],
      [{ ...tls, ...user, etcdPrefix: '/elsewhere/' }, /permission/],
    ] as const;
    // Some are tried again until the time is over.
    await Promise.all(
      wrong.map(async ([given, hint]) => {
        const coordinator = await opened(t, settingsOf(cluster, { coordinatorTimeoutMs: 4_000, ...given }));
        const refused = { code: 'COORDINATOR_UNAVAILABLE', hint };
        const change = coordinator.commit([], [{ key: 'key', value: '' }]);
        await Promise.all([assert.rejects(coordinator.get('key'), refused), assert.rejects(change, refused)]);
      }),
    );
  });
});

test('addresses of etcd that make no sense, or would be asked in plain text, are refused', async (t) => {
  for (const [given, message] of [
    [{}, /etcd-endpoints/],
    [{ etcdEndpoints: ' , ' }, /etcd-endpoints/],
    [{ etcdEndpoints: 'ftp://127.0.0.1:2379' }, /ftp/],
    [{ etcdEndpoints: 'http://127.0.0.1:2379/v3' }, /v3/],
    [{ etcdEndpoints: 'http://127.0.0.1:notaport' }, /notaport/],
    [{ etcdEndpoints: 'http://etcd.example:2379' }, /without TLS/],
    [{ etcdEndpoints: 'http://127.0.0.1:2379', etcdCa: '/ca.crt' }, /does not use TLS/],
    [{ etcdEndpoints: 'https://127.0.0.1:2379', etcdCert: '/client.crt' }, /key/],
    [{ etcdEndpoints: '127.0.0.1', etcdPrefix: '' }, /etcd-prefix/],
  ] as const) {
    await assert.rejects(opened(t, coordinatorSettings({ coordinator: 'etcd', ...given })), {
      code: 'INVALID_ARGUMENT',
      message,
    });
  }
  const missing = { etcdEndpoints: 'https://127.0.0.1:2379', etcdCa: '/nowhere/ca.crt' };
  await assert.rejects(opened(t, coordinatorSettings({ coordinator: 'etcd', ...missing })), {
    code: 'IO_ERROR',
    message: /nowhere/,
  });
});

test('an etcd that is not there fails calls, not the start', async (t) => {
  const settings = coordinatorSettings({
    coordinator: 'etcd',
    etcdEndpoints: '127.0.0.1:1, [::1]:1, localhost:1',
    coordinatorTimeoutMs: 2_000,
  });
  const coordinator = await opened(t, settings);
  const mirrored = new Mirrored(t, coordinator, '');
  await assert.rejects(coordinator.get('key'), {
    code: 'COORDINATOR_UNAVAILABLE',
    message: /127\.0\.0\.1:1: .*ECONNREFUSED.*; \[::1\]:1: .*; localhost:1: /,
  });
  assert.deepEqual(mirrored.updates, []);
});
