/** Every file of a folder has a role, and only the forward part of a migration runs. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readMigrationFolder } from '../../src/migrations/interface.ts';
import { parseMigration } from '../../src/migrations/migration-text.ts';
import { nodeFileSystem } from '../../src/runtime/interface.ts';
import { folderWith, journalOf } from './folders.ts';

const undoSql = 'DROP TABLE a;';

/** The migrations are in their order. `text` surrounds the statement of each. */
const layouts: {
  layout: string;
  migration: string[];
  undo?: string[];
  companion?: string[];
  other?: string[];
  text?: string;
}[] = [
  {
    layout: 'Drizzle',
    migration: ['0000_a.sql', '0001_b.sql'],
    undo: ['0001_b.down.sql'],
    companion: ['meta/_journal.json', 'meta/0000_snapshot.json', 'migrations.js', 'relations.ts'],
    other: ['seed.sql'],
  },
  {
    layout: 'Drizzle',
    migration: ['20260101000000_a/migration.sql'],
    undo: ['20260101000000_a/down.sql'],
    companion: ['20260101000000_a/snapshot.json'],
  },
  {
    layout: 'Prisma',
    migration: ['0_init/migration.sql', '2026_undo_log/migration.sql'],
    undo: ['0_init/down.sql'],
    companion: ['migration_lock.toml', '0_init/README.md'],
  },
  {
    layout: 'dbmate',
    migration: ['20260101_a.sql'],
    companion: ['schema.sql'],
    text: `-- migrate:up\nSQL\n-- migrate:down\n${undoSql}`,
  },
  {
    layout: 'goose',
    migration: ['00001_a.sql'],
    companion: ['embed.go'],
    text: `-- +goose Up\n-- +goose StatementBegin\nSQL\n-- +goose StatementEnd\n-- +goose Down\n${undoSql}`,
  },
  {
    layout: 'golang-migrate',
    migration: ['1_a.up.sql', '2_roll_down.up.sql', '3_scale.down.up.sql'],
    undo: ['1_a.down.sql', '2_roll_down.down.sql'],
    companion: ['embed.go'],
  },
  {
    layout: 'Flyway',
    migration: ['V1__a.sql', 'V1.1__b.sql', 'V1_2__c.sql', 'V1.10__d.sql', 'V2__2fa.sql'],
    undo: ['U1__a.sql'],
    companion: ['flyway.conf', 'V1__a.sql.conf'],
  },
  {
    layout: 'Postgrator',
    migration: ['001.do.a.sql', '002.do.sql', '003.do.revert.sql'],
    undo: ['001.undo.a.sql', '002.undo.sql'],
    companion: ['postgrator.json'],
  },
  {
    layout: 'wrangler',
    migration: ['0001_a.sql', '0002_b.sql', '0002_c.sql'],
    undo: ['rollback/0001_a.sql'],
    companion: ['README.md'],
    text: '-- Migration number: 0001\nSQL',
  },
  {
    layout: 'numbered files',
    migration: [
      '1_a.sql',
      '2.b.sql',
      '3_thumbs_down.sql',
      '4-add-up.sql',
      '5_up_e.sql',
      '6_add_undo_log.sql',
      '6_f.sql',
      '7_g.sql',
      '10_revert_price.sql',
    ],
    undo: [
      '1_a_rollback.sql',
      '2.b.rollback.sql',
      '3_thumbs_down_down.sql',
      '4-drop-down.sql',
      '5_down_e.sql',
      '7_rollback.sql',
      'undo_10.sql',
    ],
    companion: ['Thumbs.db'],
    other: ['run.sh', '1_a.sql.bak', 'seeds/users.sql'],
  },
];

for (const { layout, text = 'SQL', ...roles } of layouts) {
  test(`the layout of ${layout}: ${roles.migration[0]}`, (t) => {
    const expected = Object.entries(roles).flatMap(([role, paths]) => paths.map((path) => [path, role] as const));
    const contentOf = (path: string, role: string) =>
      path.endsWith('_journal.json')
        ? journalOf({ '0000_a': 1, '0001_b': 2 })
        : role === 'migration'
          ? text.replace('SQL', `SELECT '${path}';`)
          : undoSql;
    const folder = readMigrationFolder(
      nodeFileSystem,
      folderWith(t, Object.fromEntries(expected.map(([path, role]) => [path, contentOf(path, role)]))),
    );
    assert.deepEqual([folder.layout, folder.roles], [layout, new Map(expected)]);
    assert.deepEqual(
      folder.migrations.flatMap(({ statements }) => statements),
      roles.migration.map((path) => `SELECT '${path}'`),
    );
  });
}

test('a file that could be a migration stops the run, until it is ignored', (t) => {
  const leftovers = {
    '1_a.sql': [
      '2_b.js',
      '2_b.go',
      '2_b',
      '2_b.sql.txt',
      '2026/2_b.sql',
      '2_b/up.sql',
      'R__view.sql',
      '1_b_down.sql',
      '1_rollback_b.sql',
      '1_a copy.sql',
      '1_a (1).sql',
      '1_a.old.sql',
    ],
    '1_a/migration.sql': ['2_b.sql', '2_b/Migration.SQL', '1_a/more.sql', '1_a copy/migration.sql'],
  };
  for (const [first, paths] of Object.entries(leftovers)) {
    for (const path of paths) {
      const folder = folderWith(t, { [first]: 'SELECT 1', [path]: 'SELECT 2' });
      const names = ({ message }: Error) => message.includes(path.replace(/(\/migration)?\.sql$/, ''));
      assert.throws(() => readMigrationFolder(nodeFileSystem, folder), names, path);
      assert.equal(readMigrationFolder(nodeFileSystem, folder, { ignoreFiles: path }).migrations.length, 1);
    }
  }
});

test('a comment that may or may not begin an undo section is not guessed at', () => {
  for (const [heading, comment, first] of [
    ['', '/* Down */', ''],
    ['', '-- Down migration for a', ''],
    ['', '-- Down: remark', 'SELECT 1;'],
    ['-- +goose Up', '-- Down: remark', ''],
    ['-- Up', '-- Rollback: create it again', ''],
  ]) {
    const text = `${heading}\nCREATE TABLE a (n);\n${comment}\n${first}${undoSql}`;
    assert.equal(parseMigration(text, 'plain').unclearComment, comment, text);
  }
});

test('markers count only as comments of their own, with any line ends', () => {
  const a = 'CREATE TABLE a (n)';
  const forward = [
    ...[
      '-- Down',
      '-- ==== DOWN ====',
      '-- !Downs',
      '# --- !Downs',
      '-- //@UNDO',
      '  -- +migrate Down',
      '---- create above / drop below ----',
    ].map((marker) => `-- remark\n${a};\n${marker}\n${undoSql}`),
    `# --- !Ups\n${a};\n# --- !Downs\n${undoSql}`,
    `-- Up: it's new\n${a};\n-- Down: remark\n${undoSql}`,
    `-- migrate:down\n${undoSql}\n-- migrate:up\n${a}`,
    `-- Migrate down payments\n${a}`,
    `-- migrate:up\n${a};\n-- migrate:down\n-- Up (above) has added it\n${undoSql}`,
    `${a}; -- remark\n  -- +goose Down\n${undoSql}`,
    `${a}; -- remark\n  -- Down\n${undoSql}`,
    `${a}\n-- Down\n${undoSql}`,
    `-- Up: adds a\n-- Rollback: drop it\n${a}`,
    `/*\n-- Down\n*/\n-- Down the road, it gets more columns\n${a};\n-- Undo: drop it`,
  ];
  for (const text of forward.flatMap((one) => ['\n', '\r\n', '\r'].map((end) => one.replaceAll('\n', end)))) {
    assert.deepEqual(parseMigration(text, 'plain'), { statements: [a], unclearComment: undefined }, text);
  }
  for (const sql of [
    "SELECT '\n-- Down\r--> statement-breakpoint'",
    'CREATE TABLE votes (\n-- down\na,\n-- up\nb)',
    'CREATE TRIGGER t INSERT ON a BEGIN\n  DELETE FROM b;\n  -- down\n  DELETE FROM c;\nEND',
    'CREATE TABLE votes (\n  -- up\n  a,\n  -- down\n  b)',
  ]) {
    assert.deepEqual(
      [...parseMigration(sql, 'plain').statements, ...parseMigration(sql, 'drizzle').statements],
      [sql, sql],
    );
  }
  const next = '--> statement-breakpoint';
  assert.deepEqual(
    parseMigration(`/* ${a};${next}\n${undoSql}*/ ${a}${next} ${a}\n-- ${undoSql}${next}\n${a}`, 'drizzle').statements,
    [a, a, a],
  );
});
