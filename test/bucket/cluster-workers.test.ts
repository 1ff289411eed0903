/** Workers of `node:cluster` that open a bucket from one empty folder at the same time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { until } from '../until.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const createTable = 'CREATE TABLE IF NOT EXISTS visit (id INTEGER PRIMARY KEY)';
const insert = 'INSERT INTO visit DEFAULT VALUES';

const workers = {
  'the library': `const { Quorate } = await import('quorate');
    const quorate = await Quorate.open({ directory: 'data', backup: { to: process.env.QUORATE_BACKUP_TO }, coordinator: 'bucket' });
    const db = await quorate.openOrCreate('app');
    await db.run('${createTable}');
    console.log('visit ' + (await db.run('${insert}')).lastInsertRowid);`,
  'better-sqlite3': `const db = new (await import('quorate/better-sqlite3')).default('app.db');
    db.exec('${createTable}');
    console.log('visit ' + db.prepare('${insert}').run().lastInsertRowid);`,
};

for (const [kind, worker] of Object.entries(workers)) {
  test(`a worker with ${kind} waits for another one that opens a slow bucket`, { skip: s3ServerMissing }, async (t) => {
    const fixture = await BucketFixture.open(t);
    const first = await Container.start(t, fixture, 'first');
    await first.visit();
    await first.stop();
    const { toBucket } = await fixture.links('workers');
    // Until the first commit, so that the folder is locked for several seconds before its node exists.
    toBucket.set({ delayMs: [800, 800] });
    toBucket.beforeRequest = async (request) => {
      if (/^PUT .*cluster\/log/.test(request)) {
        toBucket.set({ delayMs: [0, 0] });
      }
    };
    const edit = () => `import cluster from 'node:cluster';
      if (cluster.isPrimary) {
        cluster.fork();
        cluster.fork();
        cluster.on('exit', () => process.exit(1));
      } else {
        ${worker}
      }`;
    const variables = { QUORATE_BACKUP_TO: await fixture.urlFor('workers'), QUORATE_COORDINATOR: 'bucket' };
    const app = await Container.launch(t, fixture, 'workers', { edit, variables });
    const visits = () => app.output.match(/^visit \d+$/gm) ?? [];
    await until(
      () => `both workers have written: ${app.output}`,
      () => visits().length === 2 || app.hasEnded,
    );
    assert.deepEqual(visits().toSorted(), ['visit 2', 'visit 3'], app.output);
    await app.stop();
  });
}
