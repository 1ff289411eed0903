/** The folders of Drizzle and Prisma give the same content as with these tools on plain SQLite, and each side accepts the history of the other. */
import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createClient } from '@libsql/client';
import { PrismaLibSql } from '@prisma/adapter-libsql';
import { bindMigrationAwareSqlAdapterFactory } from '@prisma/driver-adapter-utils';
import { SchemaEngine } from '@prisma/schema-engine-wasm';
import { drizzle } from 'drizzle-orm/libsql';
import { migrate as migrateWithDrizzle } from 'drizzle-orm/libsql/migrator';
import { type EmbeddedDatabase, migrate, Quorate } from '../../src/embedded/interface.ts';
import { addFiles, folderWith } from './folders.ts';

const root = folderWith({ after: (remove) => process.once('exit', remove) });
const node = await Quorate.open({ directory: path.join(root, 'node') });
after(() => node.close());

const fixture = (name: string) => fileURLToPath(new URL(`./fixtures/${name}`, import.meta.url));

const rows = `INSERT INTO users (id, name) VALUES (1, 'ada'), (2, 'bob');
INSERT INTO posts (id, user_id, title) VALUES (1, 1, 'first'), (2, 2, 'second');
INSERT INTO comments (id, post_id, body) VALUES (1, 1, 'good'), (2, 2, 'better');`;

/** The schema and the rows of a file. The times and ids of Prisma's history differ between runs. */
function contentOf(file: string) {
  using db = new DatabaseSync(file, { readOnly: true });
  const all = (sql: string) =>
    db
      .prepare(sql)
      .all()
      .map((row) => ({ ...row }));
  const objects = all("SELECT name, type, sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' ORDER BY name");
  return objects.map(({ name, type, sql }) => {
    const isHistory = String(name).endsWith('_migrations');
    const columns =
      name === '_prisma_migrations' ? 'checksum, migration_name, logs, rolled_back_at, applied_steps_count' : '*';
    return {
      name,
      definition: isHistory ? all(`SELECT name, upper(type), "notnull", pk FROM pragma_table_info('${name}')`) : sql,
      rows: type === 'table' ? all(`SELECT ${columns} FROM "${name}" ORDER BY rowid`) : [],
    };
  });
}

async function exported(database: EmbeddedDatabase): Promise<string> {
  const file = path.join(root, `${database.name}.sqlite`);
  await database.exportTo(file);
  return file;
}

interface Tool {
  /** The folder with only its first migration, and with all. */
  readonly first: string;
  readonly all: string;
  migrate(file: string, folder: string): Promise<void>;
}

/** Migrates one database with the tool and one with Quorate, and then lets each side continue with that of the other. */
async function compare(name: string, tool: Tool): Promise<void> {
  const plain = path.join(root, `${name}-plain.sqlite`);
  await tool.migrate(plain, tool.first);
  {
    using db = new DatabaseSync(plain);
    db.exec(rows);
  }
  const begunByTool = await node.importDatabase(`${name}-continued`, plain);
  await tool.migrate(plain, tool.all);
  const expected = contentOf(plain);
  assert.equal(expected.find((table) => table.name === 'comments')?.rows.length, 2);

  const database = await node.createDatabase(name);
  await migrate(database, tool.first);
  await database.exec(rows);
  for (const one of [database, begunByTool]) {
    assert.equal((await migrate(one, tool.all)).applied.length, 2);
    const file = await exported(one);
    assert.deepEqual(contentOf(file), expected);
    await tool.migrate(file, tool.all);
    assert.deepEqual(contentOf(file), expected, 'the tool finds nothing to do');
  }
  const finishedByTool = await node.importDatabase(`${name}-finished`, plain);
  assert.deepEqual(await migrate(finishedByTool, tool.all), { applied: [], warnings: [] });
}

test('a folder of Drizzle gives what Drizzle gives', async (t) => {
  const first = folderWith(t);
  cpSync(fixture('drizzle'), first, { recursive: true });
  const journal = JSON.parse(readFileSync(path.join(first, 'meta', '_journal.json'), 'utf8'));
  addFiles(first, { 'meta/_journal.json': JSON.stringify({ ...journal, entries: journal.entries.slice(0, 1) }) });
  for (const { tag } of journal.entries.slice(1)) {
    rmSync(path.join(first, `${tag}.sql`));
  }
  await compare('drizzle', {
    first,
    all: fixture('drizzle'),
    async migrate(file, migrationsFolder) {
      const client = createClient({ url: `file:${file}` });
      await migrateWithDrizzle(drizzle(client), { migrationsFolder }).finally(() => client.close());
    },
  });
});

test('a folder of Drizzle 1 is recorded with names, and continues a history without them', async (t) => {
  const [init = '', ...later] = readdirSync(fixture('drizzle-1')).sort();
  const first = folderWith(t);
  cpSync(fixture('drizzle-1'), first, { recursive: true });
  for (const name of later) {
    rmSync(path.join(first, name), { recursive: true });
  }
  const named = await node.createDatabase('named');
  const earlier = await node.createDatabase('earlier');
  for (const database of [named, earlier]) {
    await migrate(database, first);
    await database.exec(rows);
  }
  await earlier.exec(`UPDATE __drizzle_migrations SET created_at = created_at + 123;
    ALTER TABLE __drizzle_migrations DROP name; ALTER TABLE __drizzle_migrations DROP applied_at`);
  for (const database of [named, earlier]) {
    assert.deepEqual(await migrate(database, fixture('drizzle-1')), { applied: later, warnings: [] });
    assert.deepEqual((await migrate(database, fixture('drizzle-1'))).applied, []);
    assert.deepEqual(await database.all('SELECT likes FROM comments'), [{ likes: 0 }, { likes: 0 }]);
  }
  assert.deepEqual(await named.get('SELECT name, created_at FROM __drizzle_migrations'), {
    name: init,
    created_at: Date.parse('2026-12-27T05:36:58Z'),
  });
});

function prismaSchema({ optional, likes }: { readonly optional: string; readonly likes: string }): string {
  return `datasource db {
  provider = "sqlite"
}
model users {
  id Int @id
  name String${optional}
  posts posts[]
}
model posts {
  id Int @id
  user_id Int
  title String${optional}
  user users @relation(fields: [user_id], references: [id], onDelete: Cascade)
  comments comments[]
}
model comments {
  id Int @id
  post_id Int
  body String?
  ${likes}
  post posts @relation(fields: [post_id], references: [id], onDelete: Cascade)
}`;
}

const filters = { externalTables: [], externalEnums: [] };

/** Prisma's own engine for schemas, in its WebAssembly build. */
function prismaEngine(file: string): Promise<SchemaEngine> {
  const adapter = bindMigrationAwareSqlAdapterFactory(new PrismaLibSql({ url: `file:${file}` }));
  return SchemaEngine.new({ datamodels: undefined }, () => {}, adapter);
}

function migrationsList(baseDir: string) {
  const names = readdirSync(baseDir).filter((name) => name !== 'migration_lock.toml');
  return {
    baseDir,
    lockfile: { path: 'migration_lock.toml', content: 'provider = "sqlite"' },
    shadowDbInitScript: '',
    migrationDirectories: names.sort().map((name) => {
      const value = readFileSync(path.join(baseDir, name, 'migration.sql'), 'utf8');
      return { path: name, migrationFile: { path: 'migration.sql', content: { tag: 'ok' as const, value } } };
    }),
  };
}

test('a folder of Prisma gives what Prisma gives', async (t) => {
  const schemas = [
    { optional: '?', likes: '' },
    { optional: '', likes: '' },
    { optional: '', likes: 'likes Int @default(0)' },
  ].map((one) => ({ tag: 'schemaDatamodel' as const, files: [{ path: 'schema.prisma', content: prismaSchema(one) }] }));
  const lock = { 'migration_lock.toml': 'provider = "sqlite"' };
  const first = folderWith(t, lock);
  const all = folderWith(t, lock);
  using generator = await prismaEngine(path.join(root, 'generator.sqlite'));
  for (const [index, to] of schemas.entries()) {
    const from = schemas[index - 1] ?? { tag: 'empty' };
    const { stdout } = await generator.diff({ from, to, script: true, exitCode: null, filters });
    assert.equal(stdout?.includes('PRAGMA foreign_keys=OFF'), index > 0);
    for (const folder of index === 0 ? [first, all] : [all]) {
      addFiles(folder, { [`2026010100000${index}_step/migration.sql`]: stdout ?? '' });
    }
  }
  await compare('prisma', {
    first,
    all,
    async migrate(file, folder) {
      using engine = await prismaEngine(file);
      await engine.applyMigrations({ migrationsList: migrationsList(folder), filters });
      const diagnosis = await engine.diagnoseMigrationHistory({
        migrationsList: migrationsList(folder),
        optInToShadowDatabase: false,
        filters,
      });
      assert.deepEqual(
        [diagnosis.history ?? null, diagnosis.editedMigrationNames, diagnosis.failedMigrationNames],
        [null, [], []],
      );
    },
  });
});
