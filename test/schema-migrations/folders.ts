import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import type { TestScope } from '../server-process.ts';

export type Files = Readonly<Record<string, string | Uint8Array>>;

/** A temporary folder with these files. */
export function folderWith(t: TestScope, files: Files = {}): string {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-migrations-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  return addFiles(folder, files);
}

export function addFiles(folder: string, files: Files): string {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(path.dirname(path.join(folder, name)), { recursive: true });
    writeFileSync(path.join(folder, name), content);
  }
  return folder;
}

export const createUsers = `CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT);
CREATE TABLE posts (id INTEGER PRIMARY KEY, user_id INTEGER REFERENCES users ON DELETE CASCADE);
INSERT INTO users VALUES (1, 'ada');
INSERT INTO posts VALUES (1, 1);`;

/** As people write it by hand: in a transaction, and without the pragma. It fails for a user without a name. */
export const requireNames = `BEGIN;
CREATE TABLE new_users (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
INSERT INTO new_users SELECT * FROM users;
DROP TABLE users;
ALTER TABLE new_users RENAME TO users;
COMMIT;`;

/** Drizzle's journal. @param times when each migration was generated, by its name */
export function journalOf(times: Readonly<Record<string, number>>): string {
  return JSON.stringify({ entries: Object.entries(times).map(([tag, when]) => ({ tag, when })) });
}
