/** Whatever an export or a dump has, each way of importing it must read. */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { splitStatements } from '../../src/sql-text/interface.ts';
import { openDatabaseFile } from '../../src/sqlite/files/database-file.ts';
import { DumpLoader, dumpStatements, streamFileForImport } from '../../src/sqlite/import/dump.ts';
import { adoptFile, importDatabase } from '../../src/sqlite/import/import.ts';
import { checkSnapshot, exportDatabase } from '../../src/sqlite/snapshots/snapshot.ts';
import { contentOf } from '../../src/sqlite/testing/plain-sqlite.ts';
import { ReplicatedPair } from '../../src/sqlite/testing/replicated-pair.ts';

/** Exports the replica, which keeps its triggers aside, and compares all imports with the primary. */
export async function assertRoundTrips(pair: ReplicatedPair): Promise<void> {
  const exported = path.join(pair.directory, 'exported.sqlite');
  await exportDatabase(pair.replicaFile, exported);
  await assertFileImports(pair, exported);
  if (pair.queryPrimary("SELECT 1 FROM sqlite_schema WHERE sql LIKE '%contentless_delete%'").length > 0) {
    assert.throws(() => [...dumpStatements(exported)], /does not store its text/);
  } else {
    await assertDumpLoads(pair, [...dumpStatements(exported)].join('\n'));
  }
}

async function assertFileImports(pair: ReplicatedPair, exported: string): Promise<void> {
  const sourcePath = path.join(pair.directory, 'sent.sqlite');
  await writeFile(sourcePath, streamFileForImport(exported));
  const targetPath = path.join(pair.directory, 'adopted.sqlite');
  const position = checkSnapshot(pair.primaryFile);
  if (await adoptFile({ sourcePath, targetPath, position, maxValueBytes: undefined })) {
    assertSameContent(pair, targetPath, 'the adopted file');
  }
  using copy = new ReplicatedPair({}, pair.directory);
  for (const { captured } of importDatabase(copy.primary, sourcePath)) {
    copy.primary.commit();
    copy.apply(captured);
  }
  copy.assertEqual();
  assertSameContent(pair, copy.primaryFile, 'the imported rows');
}

/** The shell runs a short dump on the primary, and a long one in a temporary file. */
async function assertDumpLoads(pair: ReplicatedPair, dump: string): Promise<void> {
  const statements = splitStatements(dump).filter((sql) => !/^\s*(PRAGMA foreign_keys|BEGIN|COMMIT)/.test(sql));
  using copy = new ReplicatedPair({}, pair.directory);
  copy.runWith({ foreignKeys: false }, ...statements);
  assertSameContent(pair, copy.primaryFile, 'the dump on a primary');
  using loader = DumpLoader.create({ foreignKeys: false });
  for (const sql of statements) {
    loader.run({ sql });
  }
  loader.commit();
  const loaded = path.join(pair.directory, 'loaded.sqlite');
  await writeFile(loaded, loader.content());
  assertSameContent(pair, loaded, 'the dump in a file');
}

function assertSameContent(pair: ReplicatedPair, file: string, label: string): void {
  assert.deepEqual({ [label]: portableContent(file) }, { [label]: portableContent(pair.primaryFile) });
}

/** Leaves out the definitions of tables that SQLite creates on demand, and sequences if no table can use them. */
function portableContent(file: string): object {
  using db = openDatabaseFile(file, { readOnly: true });
  const {
    sqlite_schema: schema = [],
    sqlite_sequence: sequences,
    ...tables
  } = contentOf(db) as Record<string, unknown[][]>;
  const hasSequences = schema.some(([, , , sql]) => /AUTOINCREMENT/.test(String(sql)));
  return {
    tables,
    schema: schema.filter(([, name]) => !/^sqlite_sequence$|_stat$/.test(String(name))).map(withUniformQuotes),
    sequences: hasSequences ? sequences : [],
  };
}

/** SQLite creates the tables of a full-text index with their names in single quotes, and writes double quotes when it renames them. */
function withUniformQuotes([type, name, table, sql]: unknown[]): unknown[] {
  return [type, name, table, String(sql).replace(`CREATE TABLE '${name}'(`, `CREATE TABLE "${name}"(`)];
}
