import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runPage } from './docs-page.ts';

/** The digests that some blocks have printed. */
function digestsIn(output = ''): string[] {
  return [...output.matchAll(/^[0-9a-f]{64}/gm)].map(([digest]) => digest);
}

test('every command of docs/cli.md works, in the order of the page', async (t) => {
  const outputs = await runPage(t, 'cli.md');
  assert.ok(outputs.length >= 10);
  const digests = digestsIn(outputs.join(''));
  assert.equal(digests.length, 2);
  assert.equal(digests[0], digests[1]);
});

test('every command of docs/security.md works', async (t) => {
  const outputs = await runPage(t, 'security.md');
  assert.match(outputs.join(''), /^ada +active .* write:shop$/m);
  assert.match(outputs.join(''), /TLS certificate valid until/);
  assert.match(outputs.join(''), /"action":"token\.revoke","request":\{"id":"[0-9a-f-]{36}"\},"outcome":"ok"/);
});

test('every command of docs/topologies.md works, and a promoted delayed replica has what it held', async (t) => {
  const outputs = await runPage(t, 'topologies.md');
  assert.match(outputs.join(''), /^shop +replica/m);
  assert.match(outputs.join(''), /delay 30m/);
  assert.match(outputs.join(''), /refreshed +as of .*; schedule: 0 3 \* \* \*/);
  const [primary, promoted] = digestsIn(outputs.at(-1));
  assert.ok(primary);
  assert.equal(promoted, primary);
});

test('every command of docs/acknowledgements.md works', async (t) => {
  const outputs = await runPage(t, 'acknowledgements.md');
  assert.match(outputs.join(''), /transaction 2 of shop is committed/);
});

test('every command of docs/failover.md works: three nodes, a group, a switchover', async (t) => {
  const outputs = await runPage(t, 'failover.md');
  assert.match(outputs.join(''), /two is primary of shop; writes paused for \d+ ms/);
  assert.match(outputs.join(''), /shop: two became primary of term \d+/);
  assert.match(outputs.join(''), /paused until/);
});

test('every command of docs/install.md works, and what is written on the first server is read on the second', async (t) => {
  const outputs = await runPage(t, 'install.md');
  assert.match(outputs.join(''), /1 +hello/);
  assert.match(outputs.join(''), /^defaultdb +replica/m);
});
