/** A copy of an application file without its WAL is a valid state, whatever other programs read. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { Application } from '../application-files/outside-world/application.ts';
import { createTable, selectNotes, usePlain, Workplace } from '../application-files/workplace.ts';
import { adapter, nodeSqlite } from '../program.ts';

const drivers = {
  'better-sqlite3': `(await import('${import.meta.resolve(adapter)}')).default`,
  'node:sqlite': `(await import('${import.meta.resolve(nodeSqlite)}')).DatabaseSync`,
};

/** One of these is large enough for a checkpoint of its own. */
const laterWrites = `INSERT INTO note VALUES ('b'); CREATE TABLE filler (data);
  INSERT INTO filler VALUES (zeroblob(20000000)); INSERT INTO note VALUES ('c')`;

for (const [name, driver] of Object.entries(drivers)) {
  for (const ending of ['db.close()', 'process.exit()']) {
    test(`${ending} of ${name} beside a viewer leaves an older valid state, and says so`, async (t) => {
      const place = new Workplace(t);
      const file = place.file();
      const app = new Application({ cwd: place.root, env: process.env });
      t.after(() => app.kill());
      const open = (code: string) => app.run(`(async () => { db = new (${driver})('${file}'); ${code} })()`);
      const notesInCopy = () => {
        fs.copyFileSync(file, place.file('copy.db'));
        using copy = new DatabaseSync(place.file('copy.db'));
        assert.deepEqual({ ...copy.prepare('PRAGMA integrity_check').get() }, { integrity_check: 'ok' });
        return usePlain(place.file('copy.db'));
      };
      await open(`db.exec("PRAGMA journal_mode = WAL; ${createTable}; INSERT INTO note VALUES ('first')"); db.close()`);
      await open(`db.exec("CREATE TABLE other (a); INSERT INTO note VALUES ('a')")`);
      using viewer = new DatabaseSync(file, { readOnly: true });
      viewer.exec(`BEGIN; ${selectNotes}`);
      await app.run(`db.exec(\`${laterWrites}\`); ${ending}; 0`);
      assert.match(app.takePrinted(), /app.db lacks its last commits/);
      assert.equal(notesInCopy(), 'first');

      viewer.exec('COMMIT');
      await open('db.close()');
      assert.equal(app.takePrinted(), '');
      assert.equal(notesInCopy(), 'first,a,b,c');
    });
  }
}
