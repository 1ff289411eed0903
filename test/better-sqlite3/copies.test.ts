/** `backup()` and `VACUUM INTO` write the same files as with better-sqlite3, and destroy no others. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { type Any, attempt, BothPackages, described, firstValue } from './both-packages.ts';

const both = new BothPackages();

const notes = 'These are my only notes.';

function rowsIn(file: string): unknown {
  using db = new DatabaseSync(file);
  return db.prepare('SELECT count(*) AS count FROM item').get()?.count;
}

const backUp = (db: Any, file: string) => db.backup(file).then(() => rowsIn(file), described);

for (const inMemory of [false, true]) {
  const place = inMemory ? 'in memory' : 'in a file';

  test(`a backup replaces only a database or an empty file, ${place}`, () =>
    both.compare(
      async ({ db, folder }) => {
        const file = (name: string) => path.join(folder, name);
        writeFileSync(file('notes'), notes);
        writeFileSync(file('empty'), '');
        writeFileSync(file('empty.part'), notes);
        mkdirSync(file('folder'));
        const outcomes: unknown[] = [];
        for (const name of ['notes', 'folder', 'empty', 'empty']) {
          db.exec('INSERT INTO item (n) VALUES (4)');
          outcomes.push(await backUp(db, file(name)));
        }
        return [outcomes, readdirSync(folder), ['notes', 'empty.part'].map((name) => readFileSync(file(name), 'utf8'))];
      },
      { inMemory },
    ));

  test(`a backup can begin during an iteration and inside a function, and is not logged, ${place}`, () =>
    both.compare(
      async ({ db, connect, folder }) => {
        const rows = db.prepare('SELECT * FROM item').iterate();
        rows.next();
        const duringIteration = await backUp(db, path.join(folder, 'first'));
        rows.return();

        let insideFunction: unknown;
        db.function('back_up', () => {
          insideFunction = backUp(db, path.join(folder, 'second'));
        });
        firstValue(db, 'INSERT INTO item (n) VALUES (back_up()) RETURNING n');

        const logged: string[] = [];
        await connect({ verbose: (sql: string) => logged.push(sql) }).backup(path.join(folder, 'third'));
        return [duringIteration, await insideFunction, logged];
      },
      { inMemory },
    ));
}

test('a backup that has begun is completed although its connection is closed', () =>
  both.replicated(async ({ db, folder }) => {
    const copied = backUp(db, path.join(folder, 'copy'));
    db.close();
    assert.equal(await copied, 3);
    await assert.rejects(db.backup(path.join(folder, 'later')), TypeError);
  }));

test('VACUUM INTO writes a new file, and no other', () =>
  both.compare(({ db, folder }) => {
    const file = (name: string) => path.join(folder, name);
    const into = (target: unknown) => (attempt(() => db.prepare('VACUUM main INTO ?').run(target)) as Any).code;
    writeFileSync(file('notes'), notes);
    writeFileSync(file('empty'), '');
    const codes = [file('copy'), file('copy'), file('empty'), file('notes'), file('missing/copy'), null].map(into);
    const inside = db.transaction(() => attempt(() => db.exec(`VACUUM INTO '${folder}' || '/inside'`)))();
    return [
      codes,
      inside,
      readdirSync(folder),
      rowsIn(file('copy')),
      rowsIn(file('empty')),
      readFileSync(file('notes'), 'utf8'),
    ];
  }));
