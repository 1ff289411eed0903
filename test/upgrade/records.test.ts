/** What one version writes to its log and its files, another one applies, whichever of them is the primary. */
import assert from 'node:assert/strict';
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { isQuorateError } from '../../src/errors/interface.ts';
import * as current from '../../src/sqlite/interface.ts';
import { RandomSql, type RandomStatement } from '../random-sql.ts';
import { seedRange } from '../seeds.ts';
import { affordableReleases, type Release, releaseMissing, unpackRelease } from './released-version.ts';

type Sqlite = Pick<typeof current, 'PrimaryConnection' | 'ReplicaConnection'>;

/** The layer of an earlier version, which runs in this process. */
async function sqliteOf(t: TestContext, release: Release): Promise<Sqlite> {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-records-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  unpackRelease(path.join(folder, 'release'), release);
  return (await import(pathToFileURL(path.join(folder, 'release/src/sqlite/interface.ts')).href)) as Sqlite;
}

/** A primary of one version and a replica of another. */
class MixedPair implements Disposable {
  readonly #directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-mixed-'));
  #versions: readonly [Sqlite, Sqlite];
  #files = [path.join(this.#directory, 'one.sqlite'), path.join(this.#directory, 'two.sqlite')] as const;
  #primary: current.PrimaryConnection;
  #replica: current.ReplicaConnection;

  constructor(versions: readonly [primary: Sqlite, replica: Sqlite]) {
    this.#versions = versions;
    this.#primary = versions[0].PrimaryConnection.open(this.#files[0]);
    this.#replica = versions[1].ReplicaConnection.open(this.#files[1]);
  }

  /** Runs one transaction; statements that fail are left out. Returns whether it was committed. */
  run(statements: readonly RandomStatement[], key?: string): boolean {
    const primary = this.#primary;
    primary.begin();
    primary.beginClient();
    try {
      for (const { sql, succeeded } of statements) {
        ignoringErrors(() => {
          primary.run({ sql });
          succeeded();
        });
      }
      const captured = primary.endClient(key === undefined ? undefined : { key, txId: 1, term: 1, timeMs: Date.now() });
      primary.commit();
      this.#replica.begin();
      this.#replica.apply(captured.operations, captured.schemaHash);
      this.#replica.commit();
      return true;
    } catch (error) {
      if (!primary.inTransaction) {
        throw error;
      }
      primary.abortClient();
      primary.rollback();
      return false;
    }
  }

  /** As a single VACUUM does. */
  compact(): void {
    this.#primary.compact();
    this.run([{ sql: 'VACUUM', succeeded: () => {} }]);
  }

  assertEqual(message: string): void {
    const [primary, replica] = this.#files.map((file) =>
      Buffer.from(current.logicalDigest(file).digest).toString('hex'),
    );
    assert.equal(replica, primary, message);
  }

  /** The replica becomes the primary, and the primary its replica. */
  swapRoles(): void {
    this.#close();
    this.#files = [this.#files[1], this.#files[0]];
    this.#versions = [this.#versions[1], this.#versions[0]];
    this.#open();
  }

  /** The replica continues with the file of the primary. */
  copyFile(): void {
    this.#close();
    rmSync(this.#files[1]);
    copyFileSync(this.#files[0], this.#files[1]);
    this.#open();
  }

  #open(): void {
    this.#primary = this.#versions[0].PrimaryConnection.open(this.#files[0]);
    this.#replica = this.#versions[1].ReplicaConnection.open(this.#files[1]);
  }

  /** The last connection moves everything from the WAL into the file. */
  #close(): void {
    this.#primary.close();
    this.#replica.close();
  }

  [Symbol.dispose](): void {
    this.#close();
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

function ignoringErrors(action: () => void): void {
  try {
    action();
  } catch (error) {
    // An error of another version is of another class.
    assert.ok(isQuorateError(error) || (error as Error).name === 'QuorateError', String(error));
  }
}

/** One transaction each, with all kinds of operations. */
const transactions: readonly (readonly string[])[] = [
  [
    'CREATE TABLE item (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, price REAL)',
    "INSERT INTO item (name, price) VALUES ('cup', 3), ('lid', 1)",
    'ALTER TABLE item RENAME COLUMN price TO cents',
  ],
  [
    'CREATE TABLE part (item INTEGER REFERENCES item (id) ON DELETE CASCADE, n, PRIMARY KEY (item, n)) WITHOUT ROWID',
    'CREATE TRIGGER added AFTER INSERT ON item BEGIN INSERT INTO part VALUES (new.id, 1); END',
    'CREATE VIRTUAL TABLE note USING fts5 (text)',
  ],
  ["INSERT INTO item (name) VALUES ('pot')", "INSERT INTO note VALUES ('one pot, two cups')"],
  ['UPDATE item SET id = id + 100', "REPLACE INTO item (name) VALUES ('cup')"],
  ['UPDATE sqlite_sequence SET seq = 500', 'PRAGMA user_version = 7'],
  ["INSERT INTO item (name) VALUES ('jug')"],
  ["INSERT INTO sqlite_sequence VALUES ('item', 7), (NULL, 1), (CAST(x'ff' AS TEXT), x'00'), ('it''s', 2.5)"],
  ["INSERT INTO item (name) VALUES ('pan')"],
  ['DELETE FROM sqlite_sequence'],
  ['CREATE INDEX by_cents ON item (cents)', 'ANALYZE'],
  ['PRAGMA legacy_alter_table = ON', 'ALTER TABLE item RENAME TO thing'],
  ['DELETE FROM thing WHERE id > 101', 'DROP TABLE note'],
];

for (const release of affordableReleases) {
  const name = release.slice(0, 7);

  test(`replicas of ${name} apply each kind of operation, and continue from a copy of the file`, {
    skip: releaseMissing,
  }, async (t) => {
    using pair = new MixedPair([current, await sqliteOf(t, release)]);
    for (const [i, statements] of transactions.entries()) {
      assert.ok(
        pair.run(
          statements.map((sql) => ({ sql, succeeded: () => {} })),
          `key ${i}\0ann`,
        ),
      );
      pair.assertEqual(statements.join('; '));
      if (i % 4 === 3) {
        pair.compact();
        pair.copyFile();
      }
    }
  });

  test(`random SQL gives equal files on nodes of this version and of ${name}, whichever is the primary`, {
    skip: releaseMissing,
  }, async (t) => {
    const former = await sqliteOf(t, release);
    for (const seed of seedRange(4)) {
      using pair = new MixedPair(seed % 2 === 0 ? [current, former] : [former, current]);
      const random = new RandomSql(seed);
      for (let i = 0; i < 60; i += 1) {
        random.settle(pair.run(random.transaction()));
        if (i % 20 === 19) {
          pair.assertEqual(`seed ${seed}, transaction ${i}`);
          pair.copyFile();
          pair.swapRoles();
        }
      }
    }
  });
}
