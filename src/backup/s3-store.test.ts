/** How `S3Store` handles faulty servers. Real ones: test/backup. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { inspect } from 'node:util';
import { S3 } from '@aws-sdk/client-s3';
import { until } from '../../test/until.ts';
import { createNodeRuntime } from '../runtime/interface.ts';
import { openObjectStore } from './interface.ts';
import { defaultRegion } from './s3-connection.ts';
import type { S3StoreOptions } from './s3-store.ts';
import { listed } from './testing/store-contract.ts';
import type { ObjectStore } from './types.ts';

const noSuchKey = '<Error><Code>NoSuchKey</Code></Error>';
const secret = 'wJalrXUtnFEMI';
process.env['AWS_ACCESS_KEY_ID'] = 'AKIAIOSFODNN7';
process.env['AWS_SECRET_ACCESS_KEY'] = secret;
// Without a region, the client would ask the metadata service of EC2 for one.
process.env['AWS_EC2_METADATA_DISABLED'] = 'true';

/** A store on a server that answers with `listener`. */
async function storeWith(
  t: TestContext,
  listener: RequestListener,
  addressFor = (port: number) => `s3://bucket/prefix?endpoint=http://127.0.0.1:${port}`,
  options: S3StoreOptions = {},
): Promise<ObjectStore> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const store = await openObjectStore(addressFor(port), createNodeRuntime(), options);
  t.after(async () => {
    await store[Symbol.asyncDispose]();
    server.close();
  });
  return store;
}

test('a server that overwrites objects is refused', async (t) => {
  const store = await storeWith(t, (request, response) => {
    request.resume().once('end', () => response.end());
  });
  await assert.rejects(store.create('a', new Uint8Array(1)), { code: 'BACKUP_REFUSED', hint: /conditional writes/ });
});

test('an object exists although the server closes the connection instead of saying so', async (t) => {
  const store = await storeWith(t, (request, response) => {
    if (request.method === 'GET') {
      response.end('stored');
    } else {
      request.socket.resetAndDestroy();
    }
  });
  assert.equal(await store.create('a', Buffer.from('stored')), true);
  assert.equal(await store.create('a', Buffer.from('other')), false);
});

test('with writesOnce, a write without an answer is not sent again, but a read is', async (t) => {
  const methods: unknown[] = [];
  const listener: RequestListener = (request, response) => {
    methods.push(request.method);
    methods.length < 3 ? request.socket.resetAndDestroy() : response.writeHead(404).end(noSuchKey);
  };
  const store = await storeWith(t, listener, undefined, { writesOnce: true });
  await assert.rejects(store.create('a', new Uint8Array(1)), { code: 'BACKUP_UNAVAILABLE', message: /ECONNRESET/ });
  assert.deepEqual(methods, ['PUT', 'GET', 'GET']);
});

test('the clock of a store never goes back, and is unknown after an answer with a far earlier date or none', async (t) => {
  const dates = ['Tue, 01 Dec 2026 10:00:05 GMT', 'Tue, 01 Dec 2026 10:00:00 GMT', 'Tue, 01 Dec 2026 09:00:00 GMT'];
  const store = await storeWith(t, (_request, response) => {
    const date = dates.shift();
    response.sendDate = false;
    response.writeHead(200, date === undefined ? {} : { date }).end();
  });
  const times: unknown[] = [];
  for (let request = 0; request < 4; request += 1) {
    await store.read('a');
    times.push(store.clockMs);
  }
  const firstMs = Date.UTC(2026, 11, 1, 10, 0, 5);
  assert.deepEqual(times, [firstMs, firstMs, undefined, undefined]);
});

for (const [status, code] of [
  [409, 'ConditionalRequestConflict'],
  [408, 'Timeout'],
  [400, 'BadDigest'],
  [503, 'SlowDown'],
] as const) {
  test(`a write is retried after ${status} ${code}, a limited number of times`, async (t) => {
    let refusals = 2;
    let isStored = false;
    const store = await storeWith(t, (request, response) => {
      request.resume().once('end', () => {
        if (request.method === 'GET') {
          response.writeHead(404).end('<Error><Code>NoSuchKey</Code></Error>');
        } else if (refusals > 0) {
          refusals -= 1;
          response.writeHead(status).end(`<Error><Code>${code}</Code></Error>`);
        } else {
          response.writeHead(isStored ? 412 : 200).end();
          isStored = true;
        }
      });
    });
    assert.equal(await store.create('a', new Uint8Array(1)), true);
    refusals = 10;
    await assert.rejects(store.create('b', new Uint8Array(1)), { code: 'BACKUP_UNAVAILABLE' });
    assert.equal(refusals, 7);
  });
}

test('an object is read again after an answer that ended too early', async (t) => {
  let requests = 0;
  const store = await storeWith(t, (_request, response) => {
    requests += 1;
    response.writeHead(200, { 'content-length': 8 });
    if (requests < 3) {
      response.write('half', () => response.destroy());
    } else {
      response.end('complete');
    }
  });
  assert.equal(Buffer.from((await store.read('a')) ?? []).toString(), 'complete');
});

test('a server that cannot be reached or fails is reported without secrets', async (t) => {
  const failing = await storeWith(t, (request, response) => {
    const { authorization } = request.headers;
    response.writeHead(500).end(`<Error><Code>InternalError</Code><Message>${authorization}</Message></Error>`);
  });
  const unreachable = await openObjectStore('s3://bucket?endpoint=http://127.0.0.1:1', createNodeRuntime());
  for (const store of [failing, unreachable]) {
    await assert.rejects(store.create('a', new Uint8Array(1)), (error: Error & { code?: string }) => {
      assert.equal(error.code, 'BACKUP_UNAVAILABLE');
      assert.doesNotMatch(inspect(error, { depth: null, showHidden: true }), /Signature|AKIA|wJalr/);
      return true;
    });
  }
});

/** Sets variables of this process until the test ends. */
function setVariables(t: TestContext, variables: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(variables)) {
    const before = process.env[name];
    process.env[name] = value;
    t.after(() => (before === undefined ? delete process.env[name] : Object.assign(process.env, { [name]: before })));
  }
}

test('on a slow line, reads wait for their turn instead of failing', async (t) => {
  const waiting: ServerResponse[] = [];
  const store = await storeWith(t, (_request, response) => void waiting.push(response));
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const reads = Array.from({ length: 20 }, (_, index) => store.read(`part/${index}`));
  let answered = 0;
  while (answered < reads.length) {
    await until('more requests', () => waiting.length > 0);
    // Longer than connecting may take.
    t.mock.timers.tick(1_000);
    t.mock.timers.tick(10_000);
    for (const response of waiting.splice(0)) {
      response.end('part');
      answered += 1;
    }
  }
  assert.deepEqual(
    new Set((await Promise.all(reads)).map((part) => Buffer.from(part ?? []).toString())),
    new Set(['part']),
  );
});

test('the endpoint and the region come from the variables of the AWS command line, and the bucket is in the path', async (t) => {
  const requests: string[] = [];
  const listener: RequestListener = ({ url, headers }, response) => {
    requests.push(`${headers.host?.split(':')[0]} ${url?.split('?')[0]} ${headers.authorization?.split('/')[2]}`);
    response.end('content');
  };
  setVariables(t, { AWS_DEFAULT_REGION: 'eu-north-7' });
  for (const variable of ['AWS_ENDPOINT_URL', 'AWS_ENDPOINT_URL_S3']) {
    const store = await storeWith(t, listener, (port) => {
      setVariables(t, { [variable]: `http://localhost:${port}` });
      return 's3://bucket/prefix';
    });
    await store.read('a');
  }
  assert.deepEqual(requests, Array(2).fill('localhost /bucket/prefix/a eu-north-7'));
});

/** The answer to a request for a list. */
function page(keys: readonly string[], end: string): string {
  const contents = keys.map((key) => `<Contents><Key>prefix/${key}</Key><Size>1</Size></Contents>`);
  return `<ListBucketResult>${contents.join('')}${end}</ListBucketResult>`;
}

test('lists of stores that differ from AWS end, and are complete', async (t) => {
  const more = '<IsTruncated>true</IsTruncated><NextContinuationToken>more</NextContinuationToken>';
  const ends = [
    '<IsTruncated>false</IsTruncated><NextContinuationToken></NextContinuationToken>',
    '<NextContinuationToken/>',
    '<IsTruncated>false</IsTruncated><NextContinuationToken>more</NextContinuationToken>',
  ];
  for (const end of ends) {
    const store = await storeWith(t, ({ url = '' }, response) => {
      response.end(url.includes('continuation-token=more') ? page(['c'], end) : page(['', 'a', 'b/', 'b'], more));
    });
    const keys = (await listed(store.list('', { after: 'a' }))).map(({ key }) => key);
    assert.deepEqual(keys, ['b', 'c'], end);
  }
});

test('a list has no objects of other folders, which SeaweedFS adds if it is to start before the prefix', async (t) => {
  const starts: (string | null)[] = [];
  const store = await storeWith(t, ({ url = '' }, response) => {
    starts.push(new URL(url, 'http://store').searchParams.get('start-after'));
    response.end(page(['blog/1', 'shop/1', 'shop/2', 'wiki/1'], '<Contents><Key>others/shop/3</Key></Contents>'));
  });
  const keysAfter = async (after: string) => (await listed(store.list('shop/', { after }))).map(({ key }) => key);
  assert.deepEqual(await keysAfter(''), ['shop/1', 'shop/2']);
  assert.deepEqual(await keysAfter('blog/1'), ['shop/1', 'shop/2']);
  assert.deepEqual(await keysAfter('shop/1'), ['shop/2']);
  assert.deepEqual(await keysAfter('tags/1'), []);
  assert.deepEqual(starts, [null, null, 'prefix/shop/1', null]);
});

test('a store that cannot continue a list is refused, instead of taking the beginning for everything', async (t) => {
  const end = '<IsTruncated>true</IsTruncated>';
  for (const token of ['', '<NextContinuationToken>same</NextContinuationToken>']) {
    const store = await storeWith(t, (_request, response) => response.end(page(['a'], end + token)));
    await assert.rejects(listed(store.list('')), { code: 'BACKUP_REFUSED', hint: /ListObjectsV2/ });
  }
});

test('a missing object is recognized by the status of the answer, whatever the store calls it', async (t) => {
  const store = await storeWith(t, (request, response) => {
    request.resume().once('end', () => response.writeHead(404).end('<Error><Code>KeyNotFound</Code></Error>'));
  });
  assert.equal(await store.read('a'), undefined);
  await store.delete('a');
});

test('an answer that does not come from S3 is an error, and no empty bucket', async (t) => {
  for (const body of ['', '404 page not found', '<html><body>Welcome</body></html>', '{"message":"no route"}']) {
    const refusal = { code: 'BACKUP_REFUSED', hint: /endpoint/ };
    const missing = await storeWith(t, (_request, response) => response.writeHead(404).end(body));
    await assert.rejects(missing.read('a'), refusal);
    await assert.rejects(missing.delete('a'), refusal);
    await assert.rejects(missing.folders(''), refusal);
    const website = await storeWith(t, (_request, response) => response.end(body));
    await assert.rejects(website.folders(''), refusal);
    await assert.rejects(Array.fromAsync(website.list('')), refusal);
  }
});

test('an endpoint that ends in the name of the bucket gets a hint', async (t) => {
  const address = (port: number) => `s3://bucket/prefix?endpoint=http://127.0.0.1:${port}/bucket`;
  const store = await storeWith(t, (_request, response) => response.writeHead(404).end(noSuchKey), address);
  await assert.rejects(store.folders(''), { hint: /Remove the name of the bucket, bucket, from the endpoint/ });
});

test('a directory bucket is refused', async () => {
  await assert.rejects(openObjectStore('s3://fast--use1-az4--x-s3/app', createNodeRuntime()), /directory bucket/);
});

test('an unencrypted store on another machine must be allowed, wherever its endpoint is set', async (t) => {
  const refusal = { code: 'INVALID_ARGUMENT', hint: /--allow-plain-text/ };
  await assert.rejects(openObjectStore('s3://bucket?endpoint=http://store.localhost', createNodeRuntime()), refusal);
  setVariables(t, { AWS_ENDPOINT_URL_S3: 'http://store.localhost' });
  await assert.rejects(openObjectStore('s3://bucket', createNodeRuntime()), refusal);
  await using _allowed = await openObjectStore('s3://bucket', createNodeRuntime(), { allowPlainText: true });
});

test('requests go through the proxy of the environment, for http and https', async (t) => {
  const proxy = createServer((request, response) => response.end(request.headers.host)).listen(0, '127.0.0.1');
  const tunnels = new Set<unknown>();
  proxy.on('connect', (request, socket) => {
    tunnels.add(request.url);
    socket.end('HTTP/1.1 403 Forbidden\r\n\r\n');
  });
  await once(proxy, 'listening');
  t.after(() => proxy.close());
  const host = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  setVariables(t, { http_proxy: `http://${host}`, https_proxy: `http://${host}`, no_proxy: '', NO_PROXY: '' });
  const plain = await storeWith(t, (_request, response) => response.end('directly'));
  assert.match(String(Buffer.from((await plain.read('a')) ?? [])), /^127\.0\.0\.1:/);
  await using secure = await openObjectStore(`s3://bucket?endpoint=https://${host}`, createNodeRuntime());
  await assert.rejects(secure.read('a'), { code: 'BACKUP_UNAVAILABLE' });
  assert.deepEqual([...tunnels], [host]);
});

test('the region of the machine is not looked up for a store with an endpoint', async (t) => {
  const metadata = createServer((_request, response) => response.end('eu-west-1')).listen(0, '127.0.0.1');
  await once(metadata, 'listening');
  t.after(() => metadata.close());
  setVariables(t, {
    AWS_EC2_METADATA_SERVICE_ENDPOINT: `http://127.0.0.1:${(metadata.address() as AddressInfo).port}`,
    AWS_EC2_METADATA_DISABLED: '',
    AWS_REGION: '',
    AWS_DEFAULT_REGION: '',
  });
  const store = await storeWith(t, (request, response) => response.end(request.headers.authorization));
  assert.match(String(Buffer.from((await store.read('a')) ?? [])), /\/us-east-1\/s3\//);
});

test('R2 gets its own region, whatever the variables say', async (t) => {
  setVariables(t, { AWS_REGION: 'eu-west-1' });
  assert.equal(await defaultRegion(new URL('https://account.r2.cloudflarestorage.com'), new S3().config), 'auto');
});
