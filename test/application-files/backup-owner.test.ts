/** Images of a disk share the id of their database, but only one of them continues its backup. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type TestContext, test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { quorate } from '../command-line.ts';
import { Application } from './outside-world/application.ts';
import { insert, kill, usePlain, Workplace } from './workplace.ts';

/** More than the number of recent logs that are kept. */
const manyAdoptions = 5;

const write = (folder: string, text: string) => `new Database('${folder}/app.db').exec("${insert(text)}").close();`;

/** A program that changes a file with plain SQLite and opens it, several times. */
const adopt = (folder: string, count = 1) => `import { DatabaseSync } from 'node:sqlite';
  for (let round = 0; round < ${count}; round += 1) {
    const plain = new DatabaseSync('${folder}/app.db'); plain.exec("${insert('x')}"); plain.close();
    new Database('${folder}/app.db').close();
  }`;

/** Creates `live` with the note `a` in transaction 2, and its copy `staging`. Only the returned `run` has the backup. */
async function liveAndStaging(t: TestContext) {
  const place = new Workplace(t);
  const env = { QUORATE_BACKUP_TO: place.backupUrl, QUORATE_BACKUP_INTERVAL: '1m' };
  const run = async (code: string) => (await place.run(code, { env })).stderr;
  place.file('live/app.db');
  await run(write('live', 'a'));
  place.clone('live', 'staging');
  return { place, run };
}

for (const hasBackup of [true, false]) {
  for (const count of [1, manyAdoptions]) {
    test(`${count} adoptions ${hasBackup ? 'in' : 'before'} a conflict do not give a copy the backup`, async (t) => {
      const { place, run } = await liveAndStaging(t);
      await run(write('live', 'b'));
      const program = write('staging', 'test') + adopt('staging', count);
      await (hasBackup ? run(program) : place.run(program));
      assert.match(await run(write('staging', 'test')), /not backed up: .* another history/);
      assert.equal(await run(write('live', 'c')), '');
      assert.equal(usePlain(await place.restore()), 'a,b,c');
    });
  }
}

test('a copy does not continue the log of a backup whose owner has adopted its file since', async (t) => {
  const { place, run } = await liveAndStaging(t);
  await run(write('live', 'b'));
  place.clone('live', 'late');
  await run(adopt('live'));
  assert.match(await run(write('late', 'test')), /another history/);
  assert.equal(await run(write('live', 'c')), '');
  assert.equal(usePlain(await place.restore()), 'a,b,x,c');
});

test('the owner keeps its backup through adoptions without it, and uploads the state before them', async (t) => {
  const { place, run } = await liveAndStaging(t);
  const add = (text: string) => `new Database('live/app.db').exec("INSERT INTO note VALUES ('${text}')").close();`;
  await place.run(add('b') + adopt('live', manyAdoptions));
  assert.equal(await run(add('c')), '');
  assert.equal(usePlain(await place.restore('--to-tx', '3')), 'a,b');
  await place.run(add('d') + adopt('live', manyAdoptions));
  assert.equal(await run(add('e')), '');
  assert.equal(usePlain(await place.restore('--to-tx', '10')), 'a,b,x,x,x,x,x,c,d');
  assert.equal(usePlain(await place.restore()), usePlain(place.file('live/app.db')));
  assert.equal(fs.readdirSync(place.file('live/app.db-quorate/databases/app/saved')).length, 4);
});

test('writes that a kill has kept from the backup are uploaded after an adoption', async (t) => {
  const { place, run } = await liveAndStaging(t);
  await run(`new Database('live/app.db').close();
    new Database('live/app.db').exec("INSERT INTO note VALUES ('b')"); ${kill}`);
  usePlain(place.file('live/app.db'), 'DELETE FROM note');
  await run(write('live', 'c'));
  assert.deepEqual([usePlain(await place.restore('--to-tx', '3')), usePlain(await place.restore())], ['a,b', 'c']);
});

for (const hasBackup of [true, false]) {
  test(`the first ended log ${hasBackup ? 'stays while a backup ends in it' : 'expires without a backup'}`, async (t) => {
    const place = new Workplace(t);
    const saved = `${place.file('live/app.db')}-quorate/databases/app/saved`;
    await place.run(write('live', 'a'), { env: hasBackup ? { QUORATE_BACKUP_TO: place.backupUrl } : {} });
    await place.run(adopt('live'));
    const old = `${saved}/before-takeover-${Date.now() - 8 * 24 * 60 * 60_000}`;
    fs.renameSync(`${saved}/${fs.readdirSync(saved)[0]}`, old);
    await place.run(adopt('live', manyAdoptions));
    assert.equal(fs.existsSync(old), hasBackup);
  });
}

for (const store of ['a folder', 'S3']) {
  const skip = store === 'S3' && s3ServerMissing;
  test(`a running program reports that a copy has taken its backup in ${store}`, { skip }, async (t) => {
    t.after(() => live.kill());
    const place = new Workplace(t);
    const env = { QUORATE_BACKUP_TO: place.backupUrl };
    if (store === 'S3') {
      const { s3 } = await BucketFixture.open(t);
      await s3.client.createBucket({ Bucket: 'files' });
      Object.assign(env, { AWS_ENDPOINT_URL_S3: s3.endpoint, QUORATE_BACKUP_TO: 's3://files/app' });
    }
    const live = new Application({ cwd: place.root, env: { ...process.env, ...env } });
    place.file('live/app.db');
    await live.run(`${write('live', 'a')} ${write('live', 'b')} 0`);
    place.clone('live', 'staging');
    await place.run(adopt('staging'), { env });
    await live.run(`${write('live', 'c')} ${write('live', 'd')} 0`);
    assert.match(live.takePrinted(), /not backed up: .* another history/);
    assert.equal(await live.run("new Database('live/app.db').health().problems[0].code"), 'BACKUP_CONFLICT');
    assert.equal(await live.run("new Database('live/app.db').health().isHealthy"), false);
    await live.kill();
    assert.match((await place.run("new Database('live/app.db').close()", { env })).stderr, /another history/);
    const restored = place.file('restored/app.db');
    await quorate(['restore', 'app', '--from', env.QUORATE_BACKUP_TO, '--data-dir', `${restored}-quorate`], { env });
    assert.equal(usePlain(restored), 'a,b,x');
  });
}
