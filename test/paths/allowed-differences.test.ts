/** The list of allowed differences is true, and the docs have the same. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { after, describe, test } from 'node:test';
import { type AllowedDifference, allowedDifferences } from './allowed-differences.ts';
import { compare, describeMismatch } from './comparison.ts';
import { createMemoryFolder } from './memory-folder.ts';
import { Adapter, Original } from './packages.ts';
import { adapterPaths, allPaths, hranaPaths, isAmong, libraryPaths, type PathName } from './paths.ts';
import { Sites } from './sites.ts';

/** The rows of the first table under a heading, without its head. */
function tableRows(page: string, heading: string): string[] {
  const text = readFileSync(new URL(`../../docs/${page}`, import.meta.url), 'utf8');
  const section = text.split(/^## /m).find((part) => part.startsWith(`${heading}\n`)) ?? '';
  const rows = section.split('\n').filter((line) => line.startsWith('|'));
  return rows.slice(2).sort();
}

const concerns = ({ paths }: AllowedDifference, some: readonly PathName[]) => paths.some((one) => isAmong(one, some));

test('"What differs" of docs/better-sqlite3.md has exactly the allowed differences of that interface', () => {
  const rows = allowedDifferences
    .filter((difference) => concerns(difference, adapterPaths))
    .map(({ subject, here }) => `| ${subject} | ${here} |`);
  assert.deepEqual(tableRows('better-sqlite3.md', 'What differs'), rows.sort());
});

test('docs/sql-differences.md has exactly the allowed differences of the other interfaces', () => {
  const interfaces = Object.entries({ library: libraryPaths, client: ['client'], Hrana: hranaPaths } as const);
  const rows = allowedDifferences.flatMap((difference) => {
    const names = interfaces.filter(([, paths]) => concerns(difference, paths)).map(([name]) => name);
    const where = names.length === interfaces.length ? 'all' : names.join(', ');
    return where === ''
      ? []
      : [`| ${difference.subject} | ${difference.here.replace('sql-differences.md', '')} | ${where} |`];
  });
  assert.deepEqual(tableRows('sql-differences.md', 'What differs'), rows.sort());
});

test('each allowed difference has something that fails when it is outdated', () => {
  const unproven = allowedDifferences.filter(
    ({ examples, calls, exists }) => !examples?.length && !calls?.length && !exists,
  );
  assert.deepEqual(unproven, []);
});

for (const { id, calls = [] } of allowedDifferences) {
  for (const [index, call] of calls.entries()) {
    test(`the allowed difference ${id} still exists in call ${index + 1}`, async () => {
      using folder = createMemoryFolder();
      const expected = await call(Original, path.join(folder.path, 'original.db'));
      const actual = await Promise.try(call, Adapter, path.join(folder.path, 'replicated.db')).catch((error) => error);
      assert.notDeepEqual(actual, expected);
    });
  }
}

/** The first of its paths for each interface. A database in memory shares little with the others. */
function showingPaths({ paths }: AllowedDifference): PathName[] {
  const interfaceOf = (name: PathName) => (name === 'adapter-memory' ? name : name.split('-')[0]);
  return paths.filter((name) => name === paths.find((first) => interfaceOf(first) === interfaceOf(name)));
}

test('a database in memory has only the differences that name its path', async () => {
  await using sites = new Sites('');
  const site = await sites.site('adapter-memory');
  const ofFiles = allowedDifferences.filter(({ paths }) => !isAmong(site.path, paths));
  for (const example of ofFiles.flatMap(({ examples = [] }) => examples)) {
    const mismatch = await compare(site, example);
    assert.equal(mismatch && describeMismatch(mismatch), undefined);
  }
});

describe('each allowed difference still exists:', () => {
  const sites = new Sites('');
  after(() => sites[Symbol.asyncDispose]());
  // The example for a replica keeps a server busy, so it comes last.
  for (const name of [...allPaths.filter((one) => one !== 'adapter-replica'), 'adapter-replica'] as const) {
    for (const difference of allowedDifferences.filter((one) => !one.calls && isAmong(name, showingPaths(one)))) {
      test(`${difference.id} on the path ${name}`, async () => {
        const { treat, examples = [], exists } = difference;
        const site = await sites.site(name);
        const others = allowedDifferences.filter((other) => other !== difference);
        for (const [index, example] of examples.entries()) {
          assert.ok(await compare(site, example, others), `example ${index + 1} does the same as on plain SQLite`);
        }
        // If the treatment explains the first example, that cannot have differed for another reason.
        const unexplained = treat && examples[0] && (await compare(site, examples[0]));
        assert.equal(unexplained && describeMismatch(unexplained), undefined);
        if (exists !== undefined) {
          await site.clear();
          assert.ok(await exists(site));
        }
      });
    }
  }
});
