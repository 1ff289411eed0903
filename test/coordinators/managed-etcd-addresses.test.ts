/** A managed etcd on machines whose addresses are not what they advertise. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import { describe, test } from 'node:test';
import { TestAuthority } from '../certificates.ts';
import { Machines } from '../cluster/machines.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { TestFolder } from '../test-database.ts';
import { until } from '../until.ts';
import { etcdMissing } from './etcd-cluster.ts';
import { ManagedCluster } from './managed-cluster.ts';

describe('addresses of a managed etcd', { skip: etcdMissing }, () => {
  test('a member joins although it connects from another address than it advertises', async (t) => {
    const cluster = new ManagedCluster(t);
    const folder = new TestFolder();
    t.after(() => folder[Symbol.dispose]());
    const authority = await TestAuthority.create(folder.path);
    // Connections to any address of the loopback come from 127.0.0.1.
    for (const [name, host] of Object.entries({ one: '127.0.0.2', two: '127.0.0.3' })) {
      const { caPath, certPath, keyPath } = await authority.issue(name, { hosts: [host] });
      await cluster.change(name, { host, tls: { authority: caPath, certificate: certPath, key: keyPath } });
    }
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
  });

  test('a node starts although its advertised address now belongs to another machine', {
    skip: NetworkNamespaces.unavailable() ?? false,
  }, async (t) => {
    const network = NetworkNamespaces.open(['one', 'two', 'three', 'four']);
    t.after(() => network[Symbol.dispose]());
    const machines = Machines.inNetwork(t, network);
    await machines.create('one');
    await machines.stop('one');
    await machines.start('one', { QUORATE_ADVERTISE_ADDRESS: network.address('two') });
  });

  test('a start that waits for etcd can be cancelled', async (t) => {
    const cluster = new ManagedCluster(t);
    await cluster.start('one', { found: true });
    await cluster.stop('one');
    using folder = new TestFolder();
    const bin = path.join(folder.path, 'bin');
    mkdirSync(bin);
    const { PATH } = process.env;
    const started = path.join(folder.path, 'started');
    // It runs, and never listens.
    const script = `case "$1" in --version|--help) PATH='${PATH}' exec etcd "$1";; esac; : > '${started}'; exec tail -f /dev/null`;
    writeFileSync(path.join(bin, 'etcd'), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    t.after(() => {
      process.env['PATH'] = PATH;
    });
    process.env['PATH'] = `${bin}:${PATH}`;
    const cancellation = new AbortController();
    await cluster.change('one', { signal: cancellation.signal });
    await Promise.all([
      assert.rejects(cluster.start('one'), { code: 'CANCELLED' }),
      until('etcd runs', () => existsSync(started)).finally(() => cancellation.abort()),
    ]);
    await cluster.change('one', { signal: AbortSignal.abort() });
    await assert.rejects(cluster.start('one'), { code: 'CANCELLED' });
  });

  test('a port that is taken names the service of the package, which would return at the next boot', async (t) => {
    const cluster = new ManagedCluster(t);
    const other = createServer().listen((await cluster.options('one')).peerPort, '127.0.0.1');
    t.after(() => other.close());
    const expected = { code: 'ADDRESS_IN_USE', hint: /systemctl disable --now etcd/ };
    await assert.rejects(cluster.start('one', { found: true }), expected);
  });
});
