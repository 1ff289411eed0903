import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { TestFolder } from '../../../test/test-database.ts';
import type { QuorateError } from '../../errors/interface.ts';
import { ResolverFunctions } from './resolver-functions.ts';

const conflict = {
  table: 'item',
  key: { id: 1 },
  before: { name: 'Cup' },
  current: { name: 'Cup A' },
  incoming: { name: 'Cup B' },
};

/** Functions by the names of their files. */
const files = {
  'both.ts': 'export default ({ current, incoming }: any) => ({ name: [current.name, incoming.name].join() });',
  'later.ts': 'export default async ({ incoming }: any) => incoming;',
  'throws.ts': "export default () => { throw new Error('no idea'); };",
  'wrong.ts': 'export default () => ({ title: 1 });',
  'missing-function.ts': 'export const resolve = 1;',
  'endless.ts': 'export default () => { for (;;); };',
};

test('a function in a file decides, and one that fails or never ends is left out', async () => {
  using folder = new TestFolder();
  const { runtime } = folder.context('shop');
  for (const [name, source] of Object.entries(files)) {
    writeFileSync(path.join(folder.path, name), source);
  }
  let hint: string | undefined;
  const decide = async (file: string, budgetMs = 60_000) => {
    const failures: (QuorateError | undefined)[] = [];
    const options = { runtime, directory: folder.path, onFailure: (failure?: QuorateError) => failures.push(failure) };
    using functions = new ResolverFunctions({ ...options, budgetMs });
    assert.throws(() => functions.resolve(file, conflict), /is starting/);
    await functions.pendingStart;
    const row = functions.resolve(file, conflict);
    hint = failures[0]?.hint;
    return [row, failures[0]?.message];
  };
  assert.deepEqual(await decide('both.ts'), [{ name: 'Cup A,Cup B' }, undefined]);
  assert.deepEqual(await decide('later.ts'), [{ name: 'Cup B' }, undefined]);
  assert.deepEqual(await decide('throws.ts'), [undefined, 'throws.ts has failed: no idea']);
  assert.match(String(await decide('wrong.ts')), /wrong column or value title/);
  assert.match(String(await decide('missing-function.ts')), /not a function/);
  assert.match(String(await decide('absent.ts')), /absent.ts has failed/);
  assert.match(String(hint), /does not exist/);
  assert.match(String(await decide('endless.ts', 100)), /has not decided in time/);
});
