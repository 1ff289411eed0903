/** Directories of released versions, in which the database is not in `app.db`, and kills while content moves. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { releaseMissing, releases, unpackRelease } from '../upgrade/released-version.ts';
import { insert, kill, type ProgramOptions, thisNode, use, usePlain, Workplace } from './workplace.ts';

const skip = releaseMissing;

function releasedIn(place: Workplace, release = releases[3]): ProgramOptions {
  const command = unpackRelease(place.file('release'), release);
  return {
    node: command.slice(0, -1),
    from: new URL('../dist/better-sqlite3.js', pathToFileURL(command.at(-1) as string)).href,
  };
}

const keptNotes = (file: string) => fs.globSync(`${file}-quorate/replaced/*.sqlite`).map((kept) => usePlain(kept));

/** Opens copies of the directory `before`, each time with a kill at a later step, until one is not killed. */
async function killAtEachStep(place: Workplace, check: (file: string) => void): Promise<void> {
  const node = [...thisNode, '--require', path.join(import.meta.dirname, 'kill-at-step.cjs')];
  for (let step = 1, isKilled = true; isKilled; step += 1) {
    fs.cpSync(place.file('before'), place.file(`${step}`), {
      recursive: true,
      filter: (name) => !name.endsWith('processes'),
    });
    const { end, stderr } = await place.run(`new Database('${step}/app.db').close()`, {
      node,
      env: { KILL_AT_STEP: `${step}` },
    });
    isKilled = end === 'SIGKILL';
    assert.ok(isKilled || (end === 0 && step > 4), `step ${step}: ${stderr}`);
    check(place.file(`${step}/app.db`));
  }
}

for (const state of ['stale', 'empty', 'missing']) {
  test(`a released directory whose file is ${state} opens whole, and its backup continues`, { skip }, async (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    const place = new Workplace(t);
    const released = releasedIn(place);
    const file = place.file('app.db', { 'backup-to': place.backupUrl });
    state === 'stale' && usePlain(file, insert('old'));
    await place.run(`new Database('app.db').exec("DROP TABLE IF EXISTS note; ${insert('a')}").close()`, released);
    state === 'missing' && fs.rmSync(file);
    assert.deepEqual([use(file, insert('b')), usePlain(file), usePlain(await place.restore())], ['a,b', 'a,b', 'a,b']);
    assert.equal(fs.readdirSync(place.file('backups/app')).length, 1);
    assert.deepEqual(keptNotes(file), state === 'stale' ? ['old'] : []);
    // Released versions cannot ask the node of this process to stop.
    fs.truncateSync(`${file}-quorate/unused`, 1);
    assert.match((await place.run("new Database('app.db')", released)).stderr, /has format version 2/);
  });
}

test('the migration survives a kill at each step', { skip }, async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  usePlain(place.file('before/app.db'), insert('old'));
  await place.run(`new Database('before/app.db').exec("${insert('a')}"); ${kill}`, releasedIn(place));
  await killAtEachStep(place, (file) => {
    assert.deepEqual([use(file, insert('b')), usePlain(file), keptNotes(file)], ['old,a,b', 'old,a,b', ['old']]);
  });
});

for (const isFirst of [true, false]) {
  test(`${isFirst ? 'the first use of a file' : 'a takeover'} survives a kill at each step`, async (t) => {
    const place = new Workplace(t);
    const before = place.file('before/app.db');
    (isFirst ? usePlain : use)(before, insert('a'));
    usePlain(before, insert('b'));
    await killAtEachStep(place, (file) =>
      assert.deepEqual([use(file, insert('c')), usePlain(file)], ['a,b,c', 'a,b,c']),
    );
  });
}
