/** Change streams of a server that is upgraded, and then goes back. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { type ChangedTransaction, type ChangeOptions, connect } from 'quorate/client';
import { loggedIn } from '../command-line.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { latestRelease, releaseMissing, releases, unpackRelease } from './released-version.ts';

const database = 'defaultdb';

/** Processes the next transaction with changes. */
async function next({ httpUrl }: ServerProcess, options: ChangeOptions, user = 'admin'): Promise<ChangedTransaction> {
  await using db = await connect({ nodes: [httpUrl], database, user, password: adminPassword });
  let last: string | undefined;
  for await (const transaction of db.changes({ ...options, processed: () => last })) {
    last = transaction.token;
    return transaction;
  }
  assert.fail('the stream has ended');
}

async function nextId(server: ServerProcess, options: ChangeOptions, user?: string): Promise<unknown> {
  return (await next(server, options, user)).changes.at(-1)?.after?.['id'];
}

// These releases have change streams, but do not record which consumers keep a copy.
for (const release of releases.slice(1, 3)) {
  test(`tokens and named consumers of ${release.slice(0, 8)} survive a migration after the upgrade, and it accepts those of copies`, {
    skip: releaseMissing,
  }, async (t) => {
    const fixture = new ServerFixture(t);
    const command = unpackRelease(path.join(fixture.root, 'release'), release);
    const earlier = await fixture.startWith('one', { command });
    await earlier.execute(
      database,
      'CREATE TABLE job (id INTEGER PRIMARY KEY)',
      'CREATE TABLE old (id)',
      'INSERT INTO job VALUES (1)',
    );
    const { token } = await next(earlier, { consumer: 'mail', rows: true });
    await earlier.execute(database, 'DROP TABLE old', 'INSERT INTO job VALUES (2)');
    await earlier.stop();

    const upgraded = await fixture.start('one');
    assert.equal(await nextId(upgraded, { after: token }), 2);
    assert.equal(await nextId(upgraded, { consumer: 'mail' }), 2);
    await assert.rejects(next(upgraded, { after: token, rows: true }), { code: 'DIVERGED' });
    const copy = await next(upgraded, { consumer: 'search', rows: true });
    await upgraded.execute(database, 'INSERT INTO job VALUES (3)');
    await upgraded.stop();

    const again = await fixture.startWith('one', { command });
    assert.equal(await nextId(again, { after: copy.token }), 3);
    assert.equal(await nextId(again, { consumer: 'search', rows: true }), 3);
  });
}

test('a consumer continues with a grant whose time the latest release has not recorded', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const command = unpackRelease(path.join(fixture.root, 'release'), latestRelease);
  const earlier = await fixture.startWith('one', { command });
  await earlier.execute(database, 'CREATE TABLE job (id INTEGER PRIMARY KEY)', 'INSERT INTO job VALUES (1)');
  const { run } = await loggedIn(fixture.root, earlier.port, adminPassword);
  await run(['user', 'create', 'mailer', `--new-password=${adminPassword}`]);
  await run(['user', 'grant', 'mailer', 'write', database]);
  assert.equal(await nextId(earlier, { consumer: 'mail', rows: true }, 'mailer'), 1);
  await earlier.execute(database, 'INSERT INTO job VALUES (2)');
  await earlier.stop();

  const upgraded = await fixture.start('one');
  assert.equal(await nextId(upgraded, { consumer: 'mail' }, 'mailer'), 2);
  await assert.rejects(next(upgraded, { after: 'q1-0-0' }, 'mailer'), { code: 'PERMISSION_DENIED' });
});
