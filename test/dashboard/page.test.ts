import assert from 'node:assert/strict';
import { get } from 'node:http';
import { test } from 'node:test';
import { ServerFixture } from '../server-process.ts';

test('browsers get the dashboard at the address of the server, in no frame and without foreign scripts; programs notice nothing', async (t) => {
  const { httpUrl } = await new ServerFixture(t).start('one');
  const page = await fetch(httpUrl, { headers: { accept: 'text/html,*/*;q=0.8' } });
  assert.match(page.headers.get('content-type') ?? '', /^text\/html/);
  const policy = page.headers.get('content-security-policy') ?? '';
  assert.match(policy, /default-src 'none'; script-src 'self';.* frame-ancestors 'none'/);
  assert.doesNotMatch(policy, /unsafe|\*/);

  const icon = (encoding: string) =>
    fetch(`${httpUrl}/dashboard/icon.svg`, { headers: { 'accept-encoding': encoding } });
  const packed = await icon('br');
  const plain = await icon('gzip');
  assert.deepEqual(
    [packed, plain].map(({ headers }) => headers.get('content-encoding')),
    ['br', null],
  );
  assert.equal(await packed.text(), await plain.text());

  const program = await fetch(httpUrl);
  assert.equal(program.status, 404);
  assert.equal(((await program.json()) as { error: { code: string } }).error.code, 'INVALID_ARGUMENT');
  assert.equal((await fetch(`${httpUrl}/dashboard/absent.js`)).status, 404);
  // Clients correct such paths before they send them; the server must not rely on it.
  const outside = await new Promise<number | undefined>((resolve, reject) => {
    const { hostname, port } = new URL(httpUrl);
    get({ hostname, port, path: '/dashboard/../main.js' }, (response) => resolve(response.resume().statusCode)).on(
      'error',
      reject,
    );
  });
  assert.equal(outside, 404);
});
