/** A repair overwrites rows without logging them, so change streams report it and publications compare their rows. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { ChangeOptions } from 'quorate';
import { connect } from 'quorate/client';
import { command } from '../failover/group-fixture.ts';
import { createItems, edit } from '../replica-commands.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, shows, streams } from '../server-process.ts';
import { eventually } from '../until.ts';

const name = 'defaultdb';
const withPassword = `--with-password=${adminPassword}`;

/** A primary, and a replica on which the only row has another name. */
async function startDifferingCopies(t: TestContext) {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const stopped = await fixture.start('replica', ...follow(primary));
  const txId = await primary.execute(name, createItems, "INSERT INTO items VALUES (1, 'logged', 1)");
  await stopped.until(name, shows(txId));
  await stopped.stop();
  edit(fixture, 'replica', "UPDATE items SET name = 'edited'");
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until(name, streams);
  return { primary, replica };
}

async function firstOf({ httpUrl }: ServerProcess, options: ChangeOptions) {
  await using db = await connect({ nodes: [httpUrl], database: name, user: 'admin', password: adminPassword });
  for await (const transaction of db.changes(options)) {
    return transaction;
  }
  throw new Error('the stream has ended');
}

async function assertReported(server: ServerProcess, repair: () => Promise<unknown>): Promise<void> {
  const { token: plain } = await firstOf(server, { heartbeats: true });
  const { token: copy } = await firstOf(server, { rows: true });
  await repair();
  for (const options of [{ after: plain }, { after: copy, ignoreDrops: true }]) {
    const { changes } = await firstOf(server, options);
    const events = changes.map(({ op, reason, source }) => `${op} ${source.table} ${reason}`);
    assert.deepEqual(events, ['t items repaired']);
  }
  await assert.rejects(firstOf(server, { after: copy }), { code: 'DIVERGED', message: /a repair .* table items/ });
}

test('streams report the repair of a primary, and its publication gets the rows', async (t) => {
  const { primary, replica } = await startDifferingCopies(t);
  await command(primary, 'publication', 'create', name, 'eu', '--table=items');
  const trust = `--trust=127.0.0.1:${replica.port}`;
  await assertReported(primary, () => command(primary, 'repair', name, trust, withPassword, '--yes'));
  await eventually(
    () => primary.query(`${name}-eu`, 'SELECT name FROM items'),
    (rows) => rows.join() === 'edited',
  );
});

test('streams report the repair of the rows of one replica', async (t) => {
  const { primary, replica } = await startDifferingCopies(t);
  const upstream = `--with=127.0.0.1:${primary.port}`;
  await assertReported(replica, () => command(replica, 'verify', name, upstream, withPassword, '--repair'));
});
