/** Statements with names in double quotes, as ORMs write them. Some are misspelt, and some lose their column while they are prepared. */
import type { RandomSource } from '../random-source.ts';
import type { Side, Step } from './program.ts';

/** Only these steps use this table. */
export const quotedTable = '"person"';

const uses: readonly ((name: string) => string)[] = [
  (name) => `SELECT ${name}, upper(${name}) FROM "person" ORDER BY "id"`,
  (name) => `SELECT "id" FROM "person" WHERE ${name} IS NULL ORDER BY ${name}, "id"`,
  (name) => `DELETE FROM "person" WHERE ${name} IS NOT NULL AND "id" > 2`,
  (name) => `UPDATE "person" SET "email" = lower(${name}) RETURNING "id", length(${name})`,
  (name) => `UPDATE "person" SET ${name} = ${name} || 'x'`,
  (name) => `INSERT INTO "person" ("email") SELECT ${name} FROM "person" WHERE "id" = 1`,
  (name) => `INSERT INTO "person" ("id") VALUES (1) ON CONFLICT ("id") DO UPDATE SET "email" = ${name}`,
];

/** Statements that store a misspelt name in the schema, if SQLite lets them, and then use it. */
const definitions: readonly (readonly string[])[] = [
  ['CREATE INDEX "by_mail" ON "person" ("e_mail")'],
  ['CREATE INDEX "by_mail" ON "person" ("email") WHERE "e_mail" IS NULL'],
  ['CREATE TABLE "mails" AS SELECT "e_mail" FROM "person"'],
  [
    'CREATE TRIGGER "purge" AFTER INSERT ON "person" BEGIN DELETE FROM "person" WHERE "e_mail" <> new."email"; END',
    `INSERT INTO "person" ("email") VALUES ('d@x')`,
  ],
  [
    'CREATE VIEW "gone" AS SELECT "id" FROM "person" WHERE "e_mail" IS NOT NULL',
    'DELETE FROM "person" WHERE "id" IN "gone"',
    'DROP VIEW "gone"',
  ],
];

/** Needs two connections without a transaction, and leaves them so. */
export function quotedNameSteps(random: RandomSource): Step[] {
  const on = random.pick([0, 1] as const);
  const step = (sql: string, side: Side = on): Step => ({
    kind: sql.startsWith('SELECT') ? 'all' : 'write',
    on: side,
    sql,
  });
  const inTransaction = random.chance(0.4);
  const kept = [random.pick(uses), random.pick(uses)].map((use) => step(use('"left_at"')));
  const change = random.pick(['RENAME COLUMN "left_at" TO "removed_at"', 'DROP COLUMN "left_at"']);
  return [
    step('CREATE TABLE "person" ("id" INTEGER PRIMARY KEY, "email" TEXT, "left_at" TEXT)'),
    step(`INSERT INTO "person" ("email", "left_at") VALUES ('a@x', NULL), ('b@x', 'May'), ('c@x', NULL)`),
    ...(inTransaction ? [{ kind: 'begin', on, mode: 'IMMEDIATE' } as const] : []),
    ...kept,
    step(`ALTER TABLE "person" ${change}`, inTransaction ? on : random.pick([0, 1] as const)),
    ...kept,
    step(random.pick(uses)('"e_mail"')),
    ...random.pick(definitions).map((sql) => step(sql)),
    ...(inTransaction ? [{ kind: 'commit', on } as const] : []),
    step('SELECT * FROM "person" ORDER BY "id"'),
    step('DELETE FROM "person"'),
    step('DROP TABLE "person"'),
  ];
}
