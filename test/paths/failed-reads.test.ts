import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { compare, describeMismatch, planFor } from './comparison.ts';
import { apiPaths, hranaPaths } from './paths.ts';
import type { Step } from './program.ts';
import { Sites } from './sites.ts';

const sites = new Sites('');
after(() => sites[Symbol.asyncDispose]());

const firstWrite = 'INSERT INTO document VALUES (1)';

const program: Step[] = [
  { kind: 'write', on: 0, sql: 'CREATE TABLE document (body)' },
  { kind: 'write', on: 0, sql: "INSERT INTO document VALUES ('not JSON')" },
  { kind: 'begin', on: 0, mode: 'DEFERRED' },
  { kind: 'all', on: 0, sql: 'SELECT json(body) FROM document' },
  { kind: 'write', on: 1, sql: 'DELETE FROM document' },
  { kind: 'write', on: 0, sql: firstWrite },
];

for (const path of [...apiPaths, ...hranaPaths]) {
  test(`after a failed read and a change by another connection, the path ${path} refuses the first write`, async () => {
    const expectation = planFor(program, path).find(({ step }) => 'sql' in step && step.sql === firstWrite);
    assert.match(String(expectation?.outcome.code), /^(SQLITE_BUSY_SNAPSHOT|DATABASE_LOCKED)$/);

    const mismatch = await compare(await sites.site(path), program);
    assert.equal(mismatch && describeMismatch(mismatch), undefined);
  });
}
