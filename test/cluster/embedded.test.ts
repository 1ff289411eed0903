/** Applications whose nodes are members of a cluster, beside servers. */
import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { rethrowDamage } from '../damage.ts';
import { eventually } from '../until.ts';
import { type MachineName, Machines } from './machines.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

/** More than five leases. */
const computeMs = 8_000;

test('an application stays primary while it computes, and applications and servers take over from each other', {
  skip,
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  /** Repeats what an election has interrupted, until it is done. */
  const patiently = (action: () => Promise<unknown>) =>
    eventually(
      () =>
        action().then(
          () => true,
          (error: Error) => {
            rethrowDamage(error);
            return error.message;
          },
        ),
      (outcome) => outcome === true || /is already primary/.test(String(outcome)),
    );
  const write = (name: MachineName, ms = 0) =>
    patiently(() => machines.query(name, `INSERT INTO work (ms) VALUES (${ms})`));
  const switchTo = (name: MachineName) => patiently(() => machines.run('one', 'switchover', 'shop', '--to', name));

  await machines.prepare('one');
  await assert.rejects(machines.startApplication('one', { name: 'one' }), { message: /quorate.json has the options/ });
  const otherToken = Buffer.alloc(48).toString('base64url');
  await assert.rejects(machines.startApplication('one', { cluster: { join: '127.0.0.9', token: otherToken } }), {
    message: /belongs to another cluster/,
  });
  await machines.startApplication('one');
  await machines.logIn('one');
  // A certificate is renewed while the application runs: a missing one is like one that ends soon.
  const certificate = path.join(machines.folder('one'), 'cluster', 'node.crt');
  rmSync(certificate);
  await machines.join('two', 'one', await machines.newToken('one'));
  await machines.logIn('two');
  const tokenFile = path.join(machines.root, 'token');
  await assert.rejects(machines.startApplication('three', { cluster: {} }), { hint: /quorate cluster token/ });
  writeFileSync(tokenFile, await machines.newToken('two'));
  const joined = machines.joinWithApplication('three', 'two', tokenFile);

  const rolesDuringWork = async () => {
    await switchTo('one');
    await write('two', computeMs);
    await write('two');
    const seen = () => machines.query('two', 'SELECT roles FROM work WHERE ms > 0 ORDER BY id DESC LIMIT 1');
    return await eventually(seen, (roles) => roles !== null);
  };
  await eventually(rolesDuringWork, (roles) => /^primary \d+$/.test(String(roles)));
  await joined;
  await machines.untilComplete('two', 3);

  await eventually(async () => existsSync(certificate), Boolean);
  await machines.stop('one', 'SIGKILL');
  await write('two');
  // Its etcd has ended with it, so the ports are free.
  await machines.startApplication('one');
  await switchTo('two');
  await machines.stop('two', 'SIGKILL');
  await write('one');
  await machines.start('two');
  await switchTo('one');
  await machines.stop('one');
  await write('two');
  await machines.start('one');
  await machines.untilComplete('one', 3);
});
