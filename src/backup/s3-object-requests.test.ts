/** Compares the direct requests of `ObjectRequests` with those of the AWS SDK. Real servers check their signatures in test/backup. */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { RandomSource } from '../../test/random-source.ts';
import { seedRange } from '../../test/seeds.ts';
import type { QuorateError } from '../errors/interface.ts';
import { createNodeRuntime, fastPathsVariable } from '../runtime/interface.ts';
import { openObjectStore } from './interface.ts';
import type { RequestMeter } from './request-meter.ts';

process.env['AWS_ACCESS_KEY_ID'] = 'AKIAIOSFODNN7';
process.env['AWS_SECRET_ACCESS_KEY'] = 'wJalrXUtnFEMI';
process.env['AWS_SESSION_TOKEN'] = 'token';
process.env['AWS_EC2_METADATA_DISABLED'] = 'true';

/** The headers with which the SDK describes itself, and those that depend on the time. */
const ignoredHeaders = /^(amz-sdk-.*|(x-amz-)?user-agent|x-amz-date|authorization|host)$/;

const refusal = (status: number, code: string) => (response: ServerResponse) =>
  response.writeHead(status).end(`<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>${code}</Code></Error>`);

const faults: readonly ((response: ServerResponse) => unknown)[] = [
  refusal(403, 'AccessDenied'),
  refusal(404, 'NoSuchBucket'),
  refusal(404, 'NoSuchObject'),
  refusal(409, 'ConditionalRequestConflict'),
  refusal(500, 'InternalError'),
  refusal(200, 'InternalError'),
  (response) => response.writeHead(404).end(),
  (response) => response.writeHead(301, { 'x-amz-bucket-region': 'eu-west-1' }).end(),
  (response) => response.socket?.resetAndDestroy(),
  (response) => response.writeHead(200, { 'content-length': 8 }).write('half', () => response.destroy()),
  (response) => response.writeHead(404, { 'content-length': 8 }).write('half', () => response.destroy()),
];

/** A store on a server that keeps objects, unless `nextFault` returns another answer. */
async function openStore(t: TestContext, nextFault: () => (typeof faults)[number] | undefined, writesOnce = false) {
  const objects = new Map<string, Buffer>();
  const requests: IncomingMessage[] = [];
  const metered: string[] = [];
  const server = createServer(async (request, response) => {
    const body = await buffer(request);
    const [path = ''] = String(request.url).split('?');
    const fault = nextFault();
    requests.push(request);
    response.setHeader('date', new Date(Date.now() + state.clockOffsetMs).toUTCString());
    if (fault !== undefined) {
      fault(response);
    } else if (request.method === 'GET') {
      objects.has(path) ? response.end(objects.get(path)) : refusal(404, 'NoSuchKey')(response);
    } else if (objects.has(path)) {
      refusal(412, 'PreconditionFailed')(response);
    } else {
      objects.set(path, body);
      response.end();
    }
  }).listen(0, '127.0.0.1');
  const state = { clockOffsetMs: 0 };
  await once(server, 'listening');
  const meter = { count: (kind: string) => void metered.push(kind) } as unknown as RequestMeter;
  const address = `s3://bucket/a%20prefix?endpoint=http://127.0.0.1:${(server.address() as AddressInfo).port}/base`;
  const store = await openObjectStore(address, createNodeRuntime(), { meter, writesOnce });
  t.after(async () => {
    await store[Symbol.asyncDispose]();
    server.close();
  });
  return { store, objects, requests, metered, state };
}

function isDirect({ headers }: IncomingMessage): boolean {
  return headers['amz-sdk-request'] === undefined;
}

/** A failed assertion would exhaust the memory while it describes the difference between the contents themselves. */
function digestOf(content: Uint8Array): string {
  return hash('sha256', content);
}

for (const seed of seedRange(2)) {
  test(`direct requests, their retries and their errors are those of the SDK (seed ${seed})`, async (t) => {
    const env = { ...process.env };
    t.mock.property(process, 'env', env);
    const run = async (fastPathsOff: string) => {
      env[fastPathsVariable] = fastPathsOff;
      const random = new RandomSource(seed);
      const nextFault = () => (random.chance(0.2) ? random.pick(faults) : undefined);
      const { store, objects, requests, metered } = await openStore(t, nextFault, seed % 2 === 0);
      const results: unknown[] = [];
      for (let step = 0; step < 150; step += 1) {
        const key = random.pick(['log/', "é 😀/(it's)!*~", '%2F+&=?#', 'a//b', '../.']) + random.int(0, 9);
        const content = Buffer.alloc(random.pick([0, 1, 300, 100_000]), random.int(0, 1));
        const answer = random.chance(0.5)
          ? store.create(key, content)
          : store.read(key).then((bytes) => bytes && digestOf(bytes));
        results.push(await answer.catch(({ code, hint }: QuorateError) => ({ code, hint })));
      }
      const sent = requests.map(({ method, url, headers }) => ({
        method,
        url,
        headers: Object.fromEntries(Object.entries(headers).filter(([name]) => !ignoredHeaders.test(name))),
      }));
      const stored = [...objects].map(([path, content]) => [path, digestOf(content)]);
      return { outcome: { results, stored, sent, metered }, directCount: requests.filter(isDirect).length };
    };
    const bySdk = await run('direct-s3-requests');
    const direct = await run('');
    assert.deepEqual(direct.outcome, bySdk.outcome);
    assert.equal(bySdk.directCount, 0);
    assert.ok(direct.directCount > 100, `${direct.directCount} direct requests`);
  });
}

test('direct requests are signed for the region and the time that the SDK has learned, and show the clock of the store', async (t) => {
  const redirect = (response: ServerResponse) => {
    response.writeHead(301, { 'x-amz-bucket-region': 'eu-west-1' }).end();
    state.clockOffsetMs = 400 * 86_400_000;
  };
  const answers = [redirect];
  const { store, requests, state } = await openStore(t, () => answers.shift());
  await store.create('a', new Uint8Array(100_000));
  const clockMs = store.clockMs ?? 0;
  state.clockOffsetMs += 30_000;
  await store.read('a');
  const request = requests.at(-1) as IncomingMessage;
  assert.ok(isDirect(request));
  assert.match(String(request.headers.authorization), /\/eu-west-1\/s3\//);
  assert.ok(Number(request.headers['x-amz-date']?.slice(0, 4)) > new Date().getUTCFullYear());
  assert.ok((store.clockMs ?? 0) >= clockMs + 30_000);
});

test('a direct request with an outdated signature is sent again, so that the SDK does not blame its own', async (t) => {
  for (const fault of [refusal(400, 'ExpiredToken'), refusal(403, 'RequestTimeTooSkewed')]) {
    const answers: (typeof fault)[] = [];
    const { store, requests, metered } = await openStore(t, () => answers.shift(), true);
    await store.create('a', new Uint8Array(100_000));
    const earlierCount = requests.length;
    answers.push(fault);
    assert.equal(await store.create('b', new Uint8Array(1)), true);
    assert.deepEqual(requests.slice(earlierCount, earlierCount + 2).map(isDirect), [true, false]);
    assert.equal(metered.length, requests.length);
  }
});

test('a store that writes once does not repeat a direct write whose answer ends too early', async (t) => {
  const answers: (typeof faults)[number][] = [];
  const { store, requests } = await openStore(t, () => answers.shift(), true);
  await store.create('a', new Uint8Array(100_000));
  const earlierCount = requests.length;
  answers.push((response) => response.writeHead(200, { 'content-length': 8 }).write('half', () => response.destroy()));
  await assert.rejects(store.create('b', new Uint8Array(1)), { code: 'BACKUP_UNAVAILABLE' });
  const writes = requests.slice(earlierCount).filter(({ method }) => method === 'PUT');
  assert.deepEqual(writes.map(isDirect), [true]);
});

test('direct requests that succeed let the SDK retry again after an outage', async (t) => {
  let failureCount = 0;
  const { store, requests } = await openStore(t, () =>
    failureCount-- > 0 ? refusal(500, 'InternalError') : undefined,
  );
  await store.create('a', new Uint8Array(100_000));
  failureCount = Infinity;
  await Promise.allSettled(Array.from({ length: 150 }, () => store.read('a')));
  const requestCount = requests.length;
  await assert.rejects(store.read('a'));
  assert.equal(requests.length, requestCount + 1, 'the SDK has stopped retrying');
  failureCount = 0;
  for (let read = 0; read < 50; read += 1) {
    await store.read('a');
  }
  failureCount = 1;
  assert.equal((await store.read('a'))?.length, 100_000);
});
