import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { dumpStatements } from '../import/dump.ts';
import { importDatabase } from '../import/import.ts';
import { collectionStatements } from '../publications/collection.ts';
import { copySnapshot, exportDatabase } from '../snapshots/snapshot.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { ownersTableSql } from './client-rules.ts';
import { conflictsTableSql, membersTableSql } from './conflict-log.ts';
import { resolversTableSql } from './row-resolver.ts';
import { MergeNode } from './testing/merge-node.ts';

const clock = () => 1_800_000_000_000;

function write(node: MergeNode, ...statements: readonly string[]): void {
  node.transact(() => {
    node.connection.beginClient();
    for (const sql of statements) {
      node.connection.run({ sql });
    }
    return node.connection.endClient();
  });
}

/** Databases of each kind with the same rows. */
const kinds: Readonly<Record<string, (directory: string) => MergeNode[]>> = {
  hub: (directory) => [newHub(directory)],
  member: (directory) => {
    const hub = newHub(directory);
    const member = MergeNode.join(hub, path.join(directory, 'member'), 1, clock);
    // Members also keep retired keys of tables without AUTOINCREMENT there.
    write(member, "INSERT INTO sqlite_sequence VALUES ('item', 1001)");
    return [member, hub];
  },
  publication: (directory) => {
    const hub = newHub(directory);
    const publication = new MergeNode(path.join(directory, 'publication'), 0, clock);
    publication.pull(hub, { source: 'shop', tables: [{ name: 'item' }] });
    return [publication, hub];
  },
  collection: (directory) => {
    const collection = new MergeNode(path.join(directory, 'collection'), 0, clock);
    write(collection, ...collectionStatements('shop').map(({ sql }) => sql.replace('?', "'shop'")), ...items);
    return [collection];
  },
};

const items = ['CREATE TABLE item (id INTEGER PRIMARY KEY, name)', "INSERT INTO item VALUES (1, 'cup'), (2, 'pot')"];

function newHub(directory: string): MergeNode {
  const hub = new MergeNode(path.join(directory, 'hub'), 0, clock);
  write(hub, membersTableSql, conflictsTableSql, resolversTableSql, ownersTableSql, ...items);
  write(hub, "INSERT INTO quorate_members VALUES (1, 'member', zeroblob(16), '', NULL)");
  return hub;
}

function contentOf(file: string): unknown[] {
  using db = new DatabaseSync(file);
  const names = db.prepare(
    "SELECT name FROM sqlite_schema WHERE name NOT GLOB '_quorate_*' AND name <> 'sqlite_sequence'",
  );
  const rows = db.prepare('SELECT id, name FROM item').all();
  return [...names.all(), ...rows].map((row) => Object.values(row).join());
}

for (const [kind, make] of Object.entries(kinds)) {
  test(`an exported ${kind} is an ordinary database, also if an earlier version has exported it`, async () => {
    const directory = mkdtempSync(path.join(tmpdir(), 'quorate-copies-'));
    const nodes = make(directory);
    const [node] = nodes as [MergeNode];
    try {
      const exported = path.join(directory, 'exported');
      const earlier = path.join(directory, 'earlier');
      await exportDatabase(node.file, exported);
      assert.deepEqual(contentOf(exported), ['item', '1,cup', '2,pot']);

      await copySnapshot(node.file, earlier);
      using db = new DatabaseSync(earlier);
      for (const { name } of db
        .prepare("SELECT name FROM sqlite_schema WHERE name GLOB '_quorate_*' AND type = 'table'")
        .all()) {
        db.exec(`DROP TABLE ${name}`);
      }
      assert.ok(contentOf(earlier).length > 3);
      assert.doesNotMatch([...dumpStatements(earlier)].join(), /quorate/);
      using pair = new ReplicatedPair();
      for (const { captured } of importDatabase(pair.primary, earlier)) {
        pair.primary.commit();
        pair.apply(captured);
      }
      assert.deepEqual(contentOf(pair.replicaFile), ['item', '1,cup', '2,pot']);
    } finally {
      for (const one of nodes) {
        one[Symbol.dispose]();
      }
      rmSync(directory, { recursive: true, force: true });
    }
  });
}
