/** A primary and a replica with 1,000 databases. Options are the defaults, except that the scrub is faster. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mapConcurrently } from '../../src/runtime/interface.ts';
import { edit } from '../replica-commands.ts';
import { follow, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { ThreadWatch } from './thread-bounds.ts';

/** With the two built-in databases, these are as many as a server allows by default. */
const names = Array.from({ length: 998 }, (_, index) => `tenant-${index}`);
const slowMs = 300_000;

async function tenantsOf(server: ServerProcess) {
  const { databases } = await (await server.client()).status();
  return databases.filter(({ database }) => database.startsWith('tenant'));
}

test('nodes with 1,000 databases stay within their bounds on threads, and find a damaged row without a command', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const replica = await fixture.start('replica', ...follow(primary, '--scrub-interval=100ms'));
  using watch = new ThreadWatch([primary.processId, replica.processId]);
  const client = await primary.client();
  await mapConcurrently(names, 4, async (database) => {
    await client.createDatabase({ database, role: '' });
    await primary.execute(database, 'CREATE TABLE t (a)', "INSERT INTO t VALUES ('right')");
  });
  const isIdle = async () => (await replica.database('tenant-7')).state === 'idle';
  await until('an early tenant is idle on the replica', isIdle, slowMs);
  edit(fixture, 'replica', "UPDATE t SET a = 'wrong'", 'tenant-7');
  const isReported = async () => (await primary.database('tenant-7')).differences !== undefined;
  await until('the primary knows of the difference', isReported, slowMs);
  const alarmed = (await tenantsOf(replica)).filter(({ lastError }) => lastError !== undefined);
  assert.deepEqual(
    alarmed.map(({ database, lastError }) => [database, lastError?.code]),
    [['tenant-7', 'DIVERGED']],
  );
  watch.assertWithinBounds();
});
