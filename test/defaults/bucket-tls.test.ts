/** Nodes on one bucket that listen beyond loopback encrypt their connections without any setup. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { Quorate } from '../../src/embedded/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { nullLogger } from '../../src/runtime/interface.ts';
import { Workplace } from '../application-files/workplace.ts';
import { untilVoters } from '../bucket/bucket-fixture.ts';
import { adminPassword, ServerFixture, shows } from '../server-process.ts';

function machines(t: TestContext) {
  const fixture = new ServerFixture(t);
  const to = `file://${fixture.root}/bucket`;
  const caOf = (name: string) => path.join(fixture.root, name, 'bucket-tls', 'ca.crt');
  const bucket = [`--backup-to=${to}`, '--coordinator=bucket', '--no-bucket-must-exist'];
  const start = async (name: string, ...more: string[]) => {
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    return await fixture.startWith(name, {
      args: [...bucket, '--address=0.0.0.0', `--port=${port}`, '--advertise-address=127.0.0.2', ...more],
      reach: { host: '127.0.0.1', port },
      security: more.includes('--allow-plain-text') ? undefined : { kind: 'tls', caPath: caOf(name) },
    });
  };
  return { root: fixture.root, to, caOf, start };
}

test('servers that start together agree on one authority, and accept only TLS', async (t) => {
  const { caOf, start } = machines(t);
  const [one, two] = await Promise.all([start('one'), start('two')]);
  assert.equal(readFileSync(caOf('one'), 'utf8'), readFileSync(caOf('two'), 'utf8'));
  await untilVoters([one, two], 'defaultdb');
  await one.until('defaultdb', shows(await two.execute('defaultdb', 'CREATE TABLE item (id)')));
  await two.until('defaultdb', shows(await one.execute('defaultdb', 'INSERT INTO item VALUES (1)')));
  using plain = new NodeClient({ host: '127.0.0.1', port: one.port });
  await assert.rejects(plain.login('admin', adminPassword));
});

test('the library, with or without a port, and a drop-in follow such a server', async (t) => {
  const { root, to, start } = machines(t);
  const server = await start('server');
  await (await server.client()).createDatabase({
    database: 'shop',
    role: 'primary',
    replication: undefined,
    acks: undefined,
  });
  await server.execute('shop', 'CREATE TABLE item (id)');
  const options = {
    backup: { to },
    coordinator: 'bucket',
    bucket: { advertiseAddress: '127.0.0.3' },
    logger: nullLogger,
  } as const;
  for (const [name, listen] of Object.entries({ listening: { host: '0.0.0.0', port: 0 }, silent: undefined })) {
    await using quorate = await Quorate.open({ directory: path.join(root, name), listen, ...options });
    await (await quorate.database('shop')).run('INSERT INTO item VALUES (1)');
    // A node that could not follow the server would have taken its lease.
    await server.execute('shop', 'INSERT INTO item VALUES (2)');
  }
  const place = new Workplace(t);
  const network = { address: '0.0.0.0', port: 0, 'advertise-address': '127.0.0.4' };
  place.file('shop.db', { 'backup-to': to, coordinator: 'bucket', ...network });
  const { stdout, stderr } = await place.run(`const db = new Database('shop.db');
    db.exec('INSERT INTO item VALUES (3)'); console.log(db.prepare('SELECT count(*) FROM item').pluck().get()); db.close()`);
  assert.equal(stdout, '5', stderr);
});

test('a node that allows plain text keeps to it', async (t) => {
  const server = await machines(t).start('server', '--allow-plain-text');
  await server.execute('defaultdb', 'CREATE TABLE item (id)');
});
