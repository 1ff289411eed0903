import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { loggedIn } from '../command-line.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { until } from '../until.ts';

test('of two processes that deliver as the same consumer, one waits until the other has ended', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server');
  await server.execute('defaultdb', 'CREATE TABLE job (id INTEGER PRIMARY KEY)');
  const received: number[] = [];
  const receiver = createServer(async (request, response) => {
    for (const { changes } of JSON.parse(await text(request)).data) {
      received.push(...changes.map(({ after }: { after: { id: number } }) => after.id));
    }
    response.end();
  });
  await new Promise<void>((resolve) => receiver.listen(0, '127.0.0.1', resolve));
  t.after(() => receiver.close());
  const secret = path.join(fixture.root, 'secret');
  writeFileSync(secret, `whsec_${Buffer.alloc(32, 1).toString('base64')}`);
  const { env } = await loggedIn(fixture.root, server.port, adminPassword);
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`;
  const start = async () => {
    const args = ['changes', 'defaultdb', '--consumer=mail', `--webhook=${url}`, `--secret-file=${secret}`];
    const child = spawn(process.execPath, [...nodeFlags, program, ...args], { env: { ...process.env, ...env } });
    t.after(() => child.kill('SIGKILL'));
    const sender = { child, output: '' };
    child.stderr.setEncoding('utf8').on('data', (more: string) => {
      sender.output += more;
    });
    await until('it is streaming', () => sender.output.includes('streaming'));
    return sender;
  };
  const insert = async (id: number) => {
    await server.execute('defaultdb', `INSERT INTO job VALUES (${id})`);
    await until(`the receiver has ${id}`, () => received.includes(id));
  };
  const first = await start();
  await insert(1);
  const second = await start();
  await insert(2);
  await until('the first one waits', () => first.output.includes('another process delivers as consumer mail'));
  await insert(3);
  second.child.kill('SIGKILL');
  await insert(4);
  first.child.kill('SIGTERM');
  assert.deepEqual(await once(first.child, 'exit'), [0, null], first.output);
});
