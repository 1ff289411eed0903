/** By default, a change that its receiver refuses is never overtaken, and operators see that its consumer is blocked. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import type { ChangedTransaction } from 'quorate';
import { loggedIn } from '../command-line.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually, until } from '../until.ts';

/** A webhook that refuses the state `paid` until `isRepaired` is set. */
async function startReceiver(t: TestContext) {
  const receiver = { url: '', isRepaired: false, refusals: 0, states: [] as unknown[] };
  const server = createServer(async (request, response) => {
    const { data } = JSON.parse(await text(request)) as { data: ChangedTransaction[] };
    const states = data.flatMap(({ changes }) => changes.map(({ after }) => after?.['state']));
    if (states.includes('paid') && !receiver.isRepaired) {
      receiver.refusals += 1;
      response.statusCode = 422;
    } else {
      receiver.states.push(...states);
    }
    response.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  receiver.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return receiver;
}

async function startDelivery(t: TestContext, ...flags: string[]) {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server');
  await server.execute('defaultdb', 'CREATE TABLE payment (state TEXT)');
  const { env, run } = await loggedIn(fixture.root, server.port, adminPassword);
  const receiver = await startReceiver(t);
  const secret = path.join(fixture.root, 'secret');
  writeFileSync(secret, `whsec_${Buffer.alloc(32, 1).toString('base64')}`);
  const args = ['changes', 'defaultdb', '--consumer=mail', `--webhook=${receiver.url}`, `--secret-file=${secret}`];
  const sender = spawn(process.execPath, [...nodeFlags, program, ...args, '--retry-for=1ms', ...flags], {
    env: { ...process.env, ...env },
  });
  t.after(() => sender.kill('SIGKILL'));
  await once(sender.stderr, 'data');
  await server.execute('defaultdb', "INSERT INTO payment VALUES ('paid')");
  await until('the receiver has refused it', () => receiver.refusals > 0);
  await server.execute('defaultdb', "INSERT INTO payment VALUES ('refunded')");
  const status = () => run(['status']);
  return { server, receiver, run, status };
}

test('a refused change blocks its consumer visibly, and arrives before later ones', async (t) => {
  const { server, receiver, run, status } = await startDelivery(t);
  await eventually(status, ({ stdout }) => /DELIVERY BLOCKED: consumer mail/.test(stdout));
  assert.match(await server.metrics(), /^quorate_consumer_blocked\{.*\} 1$/m);
  assert.match((await run(['consumer', 'list', 'defaultdb'])).stdout, /^mail .*HTTP 422/m);
  await until('the server has logged it', () => server.log.includes('consumer mail is blocked'));
  await until('it was tried again after --retry-for', () => receiver.refusals > 1);
  assert.deepEqual(receiver.states, []);

  receiver.isRepaired = true;
  await until('both have arrived', () => receiver.states.length === 2);
  assert.deepEqual(receiver.states, ['paid', 'refunded']);
  await eventually(status, ({ stdout }) => !stdout.includes('BLOCKED'));
});

test('with --dead-letters, later changes overtake it', async (t) => {
  const { receiver, run, status } = await startDelivery(t, '--dead-letters');
  await until('the later one has arrived', () => receiver.states.includes('refunded'));
  assert.match((await run(['dead-letters', 'list', 'defaultdb'])).stdout, /mail .*HTTP 422/);
  await eventually(status, ({ stdout }) => !stdout.includes('BLOCKED'));
});
