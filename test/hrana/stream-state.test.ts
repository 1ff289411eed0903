/** A stream has the state of a SQLite connection, also on a replica that forwards: its counters, and its transaction after a failed COMMIT. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { HranaServer, loginToken } from '../hrana-server.ts';
import { follow, ServerFixture } from '../server-process.ts';
import { batch, execute, type Json, RawHttp } from './raw-client.ts';

const servers = new ServerFixture({ after });
const primary = await servers.start('primary');
const created = await primary.execute(
  'defaultdb',
  'CREATE TABLE parent (id INTEGER PRIMARY KEY, v)',
  'CREATE TABLE child (parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED)',
);
const replica = await servers.start('replica', ...follow(primary));
await replica.until('defaultdb', ({ appliedTxId }) => appliedTxId >= created);
await (await replica.client()).updateDatabase({ database: 'defaultdb', replicationForwardWrites: true });

const close = { type: 'close' };
const counters = 'SELECT changes(), total_changes(), last_insert_rowid()';
const violated = 'SQLITE_CONSTRAINT_FOREIGNKEY';
const pooled = (sql: string) => ({ type: 'execute', stmt: { sql, quorate: {} } });

/** The code of an error, the first row, or the rowid. */
function summary({ error, response }: Json): string {
  const { rows: [row] = [], last_insert_rowid: rowid } = response?.result ?? {};
  return error?.extended_code ?? error?.code ?? row?.map(({ value }: Json) => value).join() ?? rowid ?? 'ok';
}

for (const [place, server] of Object.entries({ primary, replica })) {
  const http = new RawHttp(new HranaServer(server, await loginToken(server)));
  const run = async (...requests: readonly (string | object)[]) => {
    const list = requests.map((request) => (typeof request === 'string' ? execute(request) : request));
    return (await http.pipeline([...list, close])).results.slice(0, -1).map(summary);
  };
  const reset = () => run('DELETE FROM child', 'DELETE FROM parent', 'INSERT INTO parent VALUES (1, 0), (77, 0)');
  const upsert = 'INSERT INTO parent VALUES (1, 0) ON CONFLICT DO UPDATE SET v = 1';

  test(`on the ${place}, each stream has its own counters in writes, reads and batches`, async () => {
    await reset();
    const ok = (step: number) => ({ type: 'ok', step });
    const whole = batch(
      ['BEGIN'],
      ['INSERT INTO parent VALUES (last_insert_rowid() + 1, 0)', ok(0)],
      ['COMMIT', ok(1)],
    );
    assert.deepEqual(
      await run(
        upsert,
        'INSERT INTO parent VALUES (4, 0), (5, 0)',
        counters,
        whole,
        'BEGIN',
        counters,
        upsert,
        counters,
      ),
      ['0', '5', '2,3,5', 'ok', 'ok', '1,4,6', '6', '1,5,6'],
    );
    assert.deepEqual((await run('UPDATE parent SET v = 0', 'INSERT INTO parent VALUES (1, 0)', counters))[2], '0,5,0');
  });

  test(`on the ${place}, statements with the field "quorate" share no counters`, async () => {
    await reset();
    const seen = await run(
      pooled('INSERT INTO parent VALUES (4, 0)'),
      pooled(upsert),
      'BEGIN IMMEDIATE',
      pooled(counters),
    );
    assert.deepEqual(seen, ['4', '0', 'ok', 'UNSUPPORTED_STATEMENT']);
  });

  test(`on the ${place}, an idle baton has the counters, which are unknown on a stream for one call`, async () => {
    await reset();
    const store = 'UPDATE parent SET v = last_insert_rowid() RETURNING v';
    const { baton } = await http.pipeline([execute('INSERT INTO parent VALUES (-4, 0)')]);
    const later = await http.pipeline([execute(counters), execute(store), close], baton);
    assert.deepEqual(later.results.slice(0, 2).map(summary), ['1,1,-4', '-4']);
    assert.deepEqual((await http.pipeline([execute(counters)])).results.map(summary), ['0,0,0']);
    assert.deepEqual([await run(counters), await run(store)].flat(), Array(2).fill('UNSUPPORTED_STATEMENT'));
  });

  test(`on the ${place}, numbers that JSON lacks reach the writer as they are`, async () => {
    const args = ['-0', 'Infinity', '-Infinity', 'NaN'].map((text) => ({ type: 'float', value: null, text }));
    const { rows } = await http.execute('INSERT INTO parent (v) VALUES (?), (?), (?), (?), (2.0) RETURNING v', args);
    const values = rows.map(([{ type, value, text }]: Json) => (type === 'float' ? Number(text ?? value) : type));
    assert.deepEqual(values, [-0, Infinity, -Infinity, 'null', 2]);
  });

  for (const begin of ['BEGIN', 'BEGIN IMMEDIATE']) {
    test(`on the ${place}, a transaction after ${begin} can be repaired when a deferred key has failed its COMMIT`, async () => {
      await reset();
      const seen = await run(
        begin,
        'INSERT INTO child VALUES (2)',
        'COMMIT',
        'INSERT INTO parent VALUES (2, 0)',
        'COMMIT',
      );
      assert.deepEqual(seen, ['ok', '1', violated, '2', 'ok']);
      assert.deepEqual((await run(begin, 'INSERT INTO child VALUES (3)', 'COMMIT'))[2], violated);
      assert.deepEqual(await run('DELETE FROM child RETURNING parent'), ['2'], 'closing the stream frees the lock');
    });
  }

  test(`on the ${place}, a failed COMMIT of a client with the field "quorate" frees the lock at once`, async () => {
    await reset();
    const open = await http.pipeline([execute('BEGIN'), pooled('INSERT INTO child VALUES (2)'), execute('COMMIT')]);
    assert.deepEqual(await run('INSERT INTO parent VALUES (2, 0)'), ['2']);
    const later = await http.pipeline([execute('COMMIT'), close], open.baton);
    assert.deepEqual([open.results[2], later.results[0]].map(summary), [violated, 'TRANSACTION_CLOSED']);
  });
}
