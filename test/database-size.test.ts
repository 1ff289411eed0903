import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isQuorateError } from '../src/errors/interface.ts';
import { follow, ServerFixture, type ServerProcess } from './server-process.ts';

const limit = '--max-database-bytes=1MiB';
const addRow = 'INSERT INTO t (v) VALUES (zeroblob(20000))';

/** Several clients write until each is refused. Returns the number of their rows. */
async function fill(server: ServerProcess, database: string): Promise<number> {
  const fillOne = async () => {
    for (let written = 0; ; written += 1) {
      try {
        await server.execute(database, addRow);
      } catch (error) {
        assert.ok(isQuorateError(error));
        assert.equal(error.code, 'DATABASE_FULL', error.message);
        return written;
      }
    }
  };
  const written = await Promise.all(Array.from({ length: 8 }, fillOne));
  return written.reduce((sum, one) => sum + one, 0);
}

test('a database that has reached its maximum size takes no space from others, and can be freed, promoted and restarted', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', limit);
  const replica = await fixture.start('replica', limit, ...follow(primary));
  const client = await primary.client();
  await client.createDatabase({ database: 'other', role: '' });
  for (const database of ['defaultdb', 'other']) {
    await primary.execute(database, 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)');
  }
  const rows = await fill(primary, 'defaultdb');
  assert.deepEqual(await primary.query('defaultdb', 'SELECT count(*) FROM t'), [[BigInt(rows)]]);
  await primary.execute('other', addRow);
  const txId = await primary.execute('defaultdb', 'DELETE FROM t WHERE id = 1', addRow);
  assert.deepEqual(await replica.query('defaultdb', 'SELECT count(*) FROM t', txId), [[BigInt(rows)]]);

  await primary.stop('SIGKILL');
  await (await replica.client()).updateDatabase({ database: 'defaultdb', role: 'primary', force: true });
  await assert.rejects(replica.execute('defaultdb', addRow), { code: 'DATABASE_FULL' });
  await replica.execute('defaultdb', 'DELETE FROM t WHERE id = 2', addRow);

  const smaller = await fixture.start('primary', '--max-database-bytes=256KiB');
  await assert.rejects(smaller.execute('defaultdb', addRow), { code: 'DATABASE_FULL' });
  await smaller.execute('defaultdb', 'DELETE FROM t');
  await smaller.execute('defaultdb', addRow);
});
