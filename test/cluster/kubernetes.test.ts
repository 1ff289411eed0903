/** What the pods of deploy/kubernetes/quorate.yaml run, with its variables: each in a network namespace, with stable names. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { parseAllDocuments } from 'yaml';
import type { QuorateError } from '../../src/errors/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { NetworkNamespaces } from '../faults/namespaces.ts';
import { serverCommand } from '../server-process.ts';
import { until } from '../until.ts';
import { type MachineName, Machines } from './machines.ts';

const skip = etcdMissing || (NetworkNamespaces.unavailable() ?? false);

interface StatefulSet {
  readonly kind: string;
  readonly spec: {
    readonly template: {
      readonly spec: {
        readonly containers: readonly [
          { readonly args: [string]; readonly env: readonly { readonly name: string; readonly value?: string }[] },
        ];
      };
    };
  };
}

const file = new URL('../../deploy/kubernetes/quorate.yaml', import.meta.url);
const set = parseAllDocuments(readFileSync(file, 'utf8'))
  .map((document) => document.toJS() as StatefulSet)
  .find(({ kind }) => kind === 'StatefulSet') as StatefulSet;

test('pods make one cluster, move to other addresses, and join again when their disk is lost, also the first', {
  skip,
}, async (t) => {
  const network = NetworkNamespaces.open(['one', 'two', 'three', 'four']);
  t.after(() => network[Symbol.dispose]());
  const machines = Machines.inNetwork(t, network);
  const bin = path.join(machines.root, 'bin');
  const secret = path.join(machines.root, 'secret');
  mkdirSync(bin);
  mkdirSync(secret);
  writeFileSync(path.join(bin, 'quorate'), `#!/bin/sh\nexec ${serverCommand.join(' ')} "$@"\n`, { mode: 0o755 });
  const waiting = path.join(machines.root, 'waiting');
  writeFileSync(path.join(bin, 'sleep'), `#!/bin/sh\ntouch ${waiting}\nexec /bin/sleep "$@"\n`, { mode: 0o755 });

  /** Kubernetes gives names to where the pods are; the service is one that is ready. */
  const place = (pods: readonly MachineName[], ready: MachineName) => {
    const names = pods.map((name, index) => [`quorate-${index}.quorate-nodes`, network.address(name)]);
    network.setHosts({ ...Object.fromEntries(names), quorate: network.address(ready) });
  };
  const { args, env } = set.spec.template.spec.containers[0];
  const start = async (index: number, on: MachineName, disk = on) => {
    const own = env.map(({ name, value = '' }) => [name, value.replace('$(POD_NAME)', `quorate-${index}`)]);
    const variables = { ...Object.fromEntries(own), POD_NAME: `quorate-${index}`, QUORATE_DIR: machines.folder(disk) };
    const script = args[0].replaceAll('/etc/quorate/', `${secret}/`);
    const launch = () =>
      machines.launch(on, ['sh', '-c', script], 'ready', { ...variables, PATH: `${bin}:${process.env['PATH']}` });
    // Kubernetes starts a container again when it has ended, here because most members of etcd were not there yet.
    for (let isReady = false; !isReady;) {
      isReady = await launch().then(
        () => true,
        (error: unknown) => assert.equal((error as QuorateError).code, 'COORDINATOR_UNAVAILABLE') ?? false,
      );
    }
  };

  place(['one', 'two', 'three'], 'one');
  const others = [start(1, 'two'), start(2, 'three')];
  await start(0, 'one');
  await machines.logIn('one');
  writeFileSync(path.join(secret, 'new'), await machines.newToken('one', '--reusable'));
  renameSync(path.join(secret, 'new'), path.join(secret, 'token'));
  await Promise.all(others);
  await machines.untilComplete('one', 3);
  const certificate = readFileSync(path.join(machines.folder('two'), 'cluster', 'node.crt'));
  assert.equal(new X509Certificate(certificate).checkHost('quorate'), 'quorate');

  await machines.stop('two', 'SIGKILL');
  place(['one', 'four', 'three'], 'one');
  await start(1, 'four', 'two');
  await machines.untilComplete('one', 3);

  await machines.logIn('three');
  await machines.stop('one', 'SIGKILL');
  machines.loseDisk('one');
  place(['one', 'four', 'three'], 'three');
  // Somebody has also deleted the token: a second cluster would get half of the clients.
  const token = path.join(secret, 'token');
  renameSync(token, path.join(secret, 'old'));
  rmSync(waiting);
  const replaced = start(0, 'one');
  await Promise.race([until('the first pod waits for a token', () => existsSync(waiting)), replaced]);
  renameSync(path.join(secret, 'old'), token);
  await replaced;
  await machines.untilComplete('three', 3);
});
