/** Secrets reach neither the output of a service nor the process list. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { loggedIn, quorate } from '../command-line.ts';
import { adminPassword, ServerFixture, serverCommand } from '../server-process.ts';
import { until } from '../until.ts';

const secret = 'the-secret-that-nobody-may-see-0123456789';

const onLinux = { skip: !existsSync('/proc/self/cmdline') };

test('a cluster secret and the credentials of a webhook are in no log and no process list', onLinux, async (t) => {
  const authorizations: (string | undefined)[] = [];
  await using receiver = createServer((request, response) => {
    authorizations.push(request.headers.authorization);
    response.writeHead(500, { connection: 'close' }).end();
  });
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  const webhook = `http://hook:${secret}@127.0.0.1:${(receiver.address() as AddressInfo).port}/${secret}`;
  const fixture = new ServerFixture(t);
  const group = ['--join', '--coordinator=local', `--coordinator-dir=${path.join(fixture.root, 'coordinator')}`];
  const args = [...group, '--cluster-secret', secret, `--role-change-webhook=${webhook}`, '--log-level=debug'];
  const server = await fixture.startWith('server', { password: null, args });
  await until('the hook has failed', async () => server.log.includes('a role change hook failed'));
  assert.equal(authorizations[0], `Basic ${btoa(`hook:${secret}`)}`);
  const children = readFileSync(`/proc/${server.processId}/task/${server.processId}/children`, 'utf8').match(/\d+/g);
  const commandLines = [server.processId, ...(children ?? [])].map((id) => readFileSync(`/proc/${id}/cmdline`, 'utf8'));
  assert.equal([server.log, ...commandLines].join().includes(secret), false);
});

test('the error for a mistyped flag or a URL with credentials does not repeat the secret', async (t) => {
  const { root } = new ServerFixture(t);
  const server = ['server', '--dir', path.join(root, 'data'), '--port=0', '--http-port=0'];
  const env = { QUORATE_CLUSTER_SECRET: secret };
  for (const flags of [
    [`--cluster-secrte=${secret}`],
    ['--coordinator=etcd', `--etcd-endpoints=http://root:${secret}@127.0.0.1:1`],
    [`--address=http://admin:${secret}@127.0.0.1`],
    [`--backup-to=s3://key:${secret}@bucket`],
    [`--tracing-endpoint=http://user:${secret}@127.0.0.1:1`],
  ]) {
    const { exitCode, stdout, stderr } = await quorate([...server, ...flags], { env });
    assert.notEqual(exitCode, 0);
    assert.equal(`${stdout}${stderr}`.includes(secret), false, stderr);
  }
});

test('a server that logs as text does not print the password that it has generated', async (t) => {
  const directory = path.join(new ServerFixture(t).root, 'data');
  const [node = '', ...program] = serverCommand;
  const child = spawn(node, [...program, 'server', '--dir', directory, '--port=0', '--http-port=0']);
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (text) => {
      output += text;
    });
  }
  try {
    await until('the server is ready', async () => output.includes('is ready'));
  } finally {
    child.kill('SIGKILL');
    await once(child, 'close');
  }
  const file = path.join(directory, 'initial-admin-password');
  assert.deepEqual([output.includes(file), output.includes(readFileSync(file, 'utf8').trim())], [true, false]);
});

test('the code of a login link is no argument of the browser', onLinux, async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server');
  const { run } = await loggedIn(fixture.root, server.port, adminPassword);
  const programs = path.join(fixture.root, 'bin');
  const argumentsFile = path.join(fixture.root, 'arguments');
  mkdirSync(programs);
  writeFileSync(path.join(programs, 'xdg-open'), `#!/bin/sh\nprintf %s "$*" > '${argumentsFile}'\n`, { mode: 0o700 });
  const { stdout } = await run(['dashboard', '--open'], { env: { PATH: programs } });
  const page = readFileSync(argumentsFile, 'utf8');
  assert.ok(readFileSync(page, 'utf8').includes(`url=${stdout.trim()}"`));
  assert.equal(statSync(page).mode & 0o777, 0o600);
});
