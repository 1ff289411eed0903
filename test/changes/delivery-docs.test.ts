import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { WebhookSink } from '../../src/cli/changes/webhook-sink.ts';
import { readPage, runPage, Sandbox } from '../docs-page.ts';
import { until } from '../until.ts';
import { natsMissing } from './nats-server.ts';

test('every command of docs/change-delivery.md works, and its receiver gets the change', {
  skip: natsMissing,
}, async (t) => {
  let folder = '';
  await runPage(t, 'change-delivery.md', (root) => {
    folder = root;
  });
  const received = path.join(folder, 'received');
  await until('the receiver has the change', () => existsSync(received));
  assert.equal(readFileSync(received, 'utf8'), 'c Cup\n');
  const printed = readFileSync(path.join(folder, 'changes.jsonl'), 'utf8').trimEnd().split('\n');
  const changes = printed.flatMap((line) => JSON.parse(line).changes);
  assert.deepEqual(
    changes.map(({ op, after }) => [op, after]),
    [
      ['r', { id: 1, item: 'Teapot', price: 24.5 }],
      ['c', { id: 2, item: 'Cup', price: 6 }],
    ],
  );
});

test('the documented receiver accepts every kind of change, also while its secret is replaced', async (t) => {
  const sandbox = new Sandbox(t);
  const { blocks } = await readPage('change-delivery.md');
  const program = blocks.find(({ text }) => text.startsWith('// receiver.ts'))?.text ?? '';
  const [old, next] = [1, 2].map((byte) => `whsec_${Buffer.alloc(32, byte).toString('base64')}`);
  writeFileSync(path.join(sandbox.root, 'receiver.mts'), program);
  writeFileSync(path.join(sandbox.root, 'secret'), `${old}\n`);
  await sandbox.start(`"${process.execPath}" receiver.mts`, sandbox.environment({}));
  const url = `http://127.0.0.1:${/listen\((\d+)/.exec(program)?.[1]}`;
  const clock = { nowMs: Date.now, monotonicMs: () => 0 };
  const send = async (op: string, before: object | null, after: object | null, secrets = `${next}\n${old}\n`) => {
    const json = JSON.stringify({ token: 'q1-1-3', changes: [{ op, before, after }] });
    await new WebhookSink({ url, secrets, clock }).send([{ id: op, json }]);
  };
  const teapot = { item: 'Teapot' };
  const cup = { item: 'Cup' };
  await assert.rejects(send('c', null, cup, next), /HTTP 401/);
  await send('r', null, teapot);
  await send('c', null, teapot);
  await send('u', teapot, cup);
  await send('d', cup, null);
  const received = readFileSync(path.join(sandbox.root, 'received'), 'utf8');
  assert.equal(received, 'r Teapot\nc Teapot\nu Cup\nd Cup\n');
});
