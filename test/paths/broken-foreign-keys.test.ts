import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { brokenKeys, writesOfBrokenKeys } from '../broken-foreign-keys.ts';
import { compare, describeMismatch } from './comparison.ts';
import { allPaths } from './paths.ts';
import type { Step } from './program.ts';
import { Sites } from './sites.ts';

const sites = new Sites('');
after(() => sites[Symbol.asyncDispose]());

const write = (sql: string): Step => ({ kind: 'write', on: 0, sql });

/** The spaces make the connection prepare each statement again. */
const writes = (round: number) => writesOfBrokenKeys.map((sql) => write(sql + ' '.repeat(round)));

const program: Step[] = [
  ...brokenKeys.map(write),
  ...['OFF', 'ON'].flatMap((value, i): Step[] => [
    write(`PRAGMA foreign_keys = ${value}`),
    ...writes(2 * i),
    { kind: 'begin', on: 0, mode: 'DEFERRED' },
    { kind: 'all', on: 0, sql: 'SELECT * FROM orphan' },
    ...writes(2 * i + 1),
    { kind: 'commit', on: 0 },
  ]),
];

for (const path of allPaths) {
  test(`broken foreign keys fail a write on the path ${path} only while they are enforced`, async () => {
    const mismatch = await compare(await sites.site(path), program);
    assert.equal(mismatch && describeMismatch(mismatch), undefined);
  });
}

test('`OR FAIL` reports the foreign key of an earlier row instead of the conflict that stops it', async () => {
  const steps = [
    'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
    'CREATE TABLE child (id INTEGER PRIMARY KEY, parent_id REFERENCES parent)',
    'INSERT OR FAIL INTO child VALUES (1, 7), (1, NULL)',
  ].map(write);
  for (const path of allPaths) {
    const mismatch = await compare(await sites.site(path), steps);
    assert.equal(mismatch && `${path}: ${describeMismatch(mismatch)}`, undefined);
  }
});
