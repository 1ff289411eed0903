/** `quorate cluster`, as people use it on three machines. */
import assert from 'node:assert/strict';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { TestAuthority } from '../certificates.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { SmallDisk } from '../exhaustion/small-disk.ts';
import { eventually } from '../until.ts';
import { Machines } from './machines.ts';

/** Other systems have no 127.0.0.2 until it is set up. */
const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

test('three commands make a cluster that survives the loss of any machine, and starts again in any order', {
  skip,
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  const [second = '', third = ''] = await machines.create('one');
  await machines.join('two', 'one', second);
  // Any node lets others join.
  await machines.join('three', 'two', third);
  await machines.logIn('one');
  await machines.logIn('two');
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', 'CREATE TABLE orders (id INTEGER PRIMARY KEY)');
  await machines.untilComplete('one', 3);
  await machines.stop('one', 'SIGKILL');
  await machines.query('two', 'INSERT INTO orders VALUES (1)');
  await machines.stop('three');
  await machines.stop('two');
  await Promise.all((['three', 'one', 'two'] as const).map((name) => machines.start(name)));
  await machines.query('one', 'INSERT INTO orders VALUES (2)');
  await eventually(
    () => machines.query('two', 'SELECT count(*) FROM orders'),
    (count) => count === 2,
  );
  // A fourth machine runs etcd as soon as one of the three is removed.
  await machines.join('four', 'one', await machines.newToken('one'));
  await machines.stop('two');
  await machines.run('one', 'cluster', 'remove', 'two');
  await machines.untilComplete('one', 3);
});

test('a server with data becomes the first node of a cluster, with its databases and users', { skip }, async (t) => {
  const machines = await Machines.onLoopback(t);
  const passwordFile = path.join(machines.root, 'password');
  writeFileSync(passwordFile, 'correct horse battery staple');
  const logIn = (...flags: string[]) =>
    machines.run('one', 'login', 'admin', '--password-file', passwordFile, ...flags);
  await machines.start('one', { QUORATE_ADMIN_PASSWORD_FILE: passwordFile });
  await logIn();
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', 'CREATE TABLE orders AS SELECT 7');
  await assert.rejects(machines.create('one'), { code: 'DATABASE_LOCKED' });
  await machines.stop('one');
  const { PATH } = machines.env;
  machines.env['PATH'] = '';
  await assert.rejects(machines.create('one'), { code: 'COORDINATOR_UNAVAILABLE', hint: /apt-get install/ });
  machines.env['PATH'] = PATH;
  const [token = ''] = await machines.create('one');
  await machines.join('two', 'one', token);
  await logIn('--tls-ca', path.join(machines.folder('one'), 'cluster', 'ca.crt'));
  assert.equal(await machines.query('one', 'SELECT * FROM orders'), 7);
  await machines.stop('one');
  rmSync(path.join(machines.folder('one'), 'quorate.json'));
  await assert.rejects(machines.create('one'), { code: 'GROUP_EXISTS' });
});

test('nodes that used a coordinator of their own run etcd themselves after one command on each', {
  skip,
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  const former = (name: 'one' | 'two') => path.join(machines.root, `${name}.json`);
  writeFileSync(path.join(machines.root, 'secret'), 'correct horse battery staple'.repeat(2));
  for (const name of ['one', 'two'] as const) {
    const secret = path.join(machines.root, 'secret');
    const files = { 'admin-password-file': secret, 'cluster-secret-file': secret };
    const coordinator = { join: true, coordinator: 'local', 'coordinator-dir': path.join(machines.root, 'local') };
    const place = { dir: machines.folder(name), 'node-name': name, address: machines.address(name) };
    writeFileSync(former(name), JSON.stringify({ ...place, ...files, ...coordinator, 'max-groups': 77 }));
    await machines.start(name, { QUORATE_CONFIG: former(name) });
  }
  const logIn = (...flags: string[]) =>
    machines.run('one', 'login', 'admin', '--password-file', path.join(machines.root, 'secret'), ...flags);
  await logIn();
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', 'CREATE TABLE orders AS SELECT 7');
  await machines.stop('one');
  await assert.rejects(machines.create('one'), { code: 'GROUP_EXISTS', hint: /--from-config FILE/ });
  // Relative paths can lead to an empty folder, which would become a cluster without the data.
  await assert.rejects(machines.create('three', '--from-config', former('one')), {
    message: /has no data of a server/,
  });
  const [token = ''] = await machines.create('one', '--from-config', former('one'));
  await machines.stop('two');
  await assert.rejects(machines.create('two', '--from-config', former('two')), { code: 'GROUP_EXISTS' });
  await machines.join('two', 'one', token, '--from-config', former('two'));
  await logIn('--tls-ca', path.join(machines.folder('one'), 'cluster', 'ca.crt'));
  await machines.query('one', 'INSERT INTO orders VALUES (8)');
  assert.equal(await machines.query('one', 'SELECT sum(1) FROM orders'), 2);
  assert.equal(JSON.parse(readFileSync(path.join(machines.folder('two'), 'quorate.json'), 'utf8'))['max-groups'], 77);
});

test('writes go on when another machine replaces a primary with a full disk, which catches up when there is room', {
  skip: skip || SmallDisk.unavailable(),
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  // Two segments of etcd's log have 64 MB each.
  const disk = await machines.useSmallDisk(t, 'one', 300);
  const [second = '', third = ''] = await machines.create('one', '--min-free-bytes', '8MiB');
  await machines.join('two', 'one', second);
  await machines.join('three', 'one', third);
  await machines.logIn('one');
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', 'CREATE TABLE orders (id INTEGER PRIMARY KEY)');
  await machines.untilComplete('one', 3);
  // Less than the server leaves free.
  disk.fill(4 * 1024 * 1024);
  await assert.rejects(machines.query('one', 'INSERT INTO orders VALUES (1)'), { code: 'DISK_FULL' });
  await machines.logIn('two');
  // The servers and etcd free space themselves.
  const whileFull = async (action: () => Promise<unknown>, expected: string) => {
    const attempt = async () => {
      disk.fill();
      return String(await action().catch((error: { code: string }) => error.code));
    };
    await eventually(attempt, (outcome) => outcome.includes(expected));
  };
  await whileFull(() => machines.run('two', 'events', 'shop'), 'The disk of one was full');
  await whileFull(() => machines.query('one', 'INSERT OR IGNORE INTO orders VALUES (3)'), 'DISK_FULL');
  await machines.query('two', 'INSERT INTO orders VALUES (2)');
  disk.free();
  await eventually(
    () => machines.query('one', 'SELECT id FROM orders'),
    (id) => id === 2,
  );
  await machines.untilComplete('one', 3);
});

test('a cluster can have certificates from elsewhere, which each new node needs', { skip }, async (t) => {
  const machines = await Machines.onLoopback(t);
  const authority = await TestAuthority.create(machines.root);
  // Etcd checks from where its members connect: on this machine from 127.0.0.1, whatever their own address is.
  const issue = (name: 'one' | 'two') => authority.issue(name, { hosts: [machines.address(name), '127.0.0.1'] });
  const first = await issue('one');
  const second = await issue('two');
  const [token = ''] = await machines.create('one', ...first.flags);
  await assert.rejects(machines.join('two', 'one', token), { code: 'TLS_FAILED', hint: /--tls-cert FILE/ });
  await machines.join('two', 'one', token, ...second.flags);
});

test('who cannot join is told why, and what to do', { skip }, async (t) => {
  const machines = await Machines.onLoopback(t);
  const [token = '', other = ''] = await machines.create('one');
  const join = (given: string, ...flags: string[]) => machines.join('two', 'one', given, ...flags);
  await assert.rejects(machines.create('one'), { code: 'INVALID_ARGUMENT', hint: /quorate server --dir/ });
  await assert.rejects(join('eyJhbGciOi'), { code: 'INVALID_ARGUMENT', hint: /quorate cluster token/ });
  const forged = Buffer.from(token, 'base64url');
  forged.writeUInt8(forged.readUInt8(0) ^ 1, 0);
  await assert.rejects(join(forged.toString('base64url')), { code: 'TLS_FAILED', message: /not for the cluster/ });
  const guessed = Buffer.from(token, 'base64url').fill(7, 32);
  await assert.rejects(join(guessed.toString('base64url')), { code: 'UNAUTHENTICATED', hint: /quorate cluster token/ });
  await assert.rejects(machines.join('two', 'three', token), { code: 'UNAVAILABLE', hint: /Is the server running/ });
  // The name of a node that runs; the token is still good afterwards.
  await assert.rejects(join(token, '--node-name', 'one'), { code: 'MEMBER_EXISTS' });
  await join(token);
  await machines.stop('two');
  await assert.rejects(join(other), { code: 'INVALID_ARGUMENT', message: /has been set up already/ });
  await assert.rejects(machines.join('three', 'one', token), { code: 'UNAUTHENTICATED', message: /used already/ });
  await machines.logIn('one');
  await machines.run('one', 'cluster', 'revoke-tokens');
  await assert.rejects(machines.join('three', 'one', other), { code: 'UNAUTHENTICATED' });
});
