import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { PagedFile } from './paged-file.ts';

test('a paged file behaves like a map, for any ids and for values that grow and shrink', async () => {
  const id = fc.string({ unit: fc.constantFrom('0', '9', 'a', '\0', '\xff'), maxLength: 3 });
  const writes = fc.array(fc.tuple(id, fc.constantFrom(1, 200, 5_000)), { minLength: 50 });
  await fc.assert(
    fc.property(writes, (entries) => {
      using file = new PagedFile();
      const model = new Map();
      for (const [i, [name, size]] of entries.entries()) {
        const stored = file.get(name);
        assert.deepEqual(stored && Buffer.from(stored), model.get(name));
        model.set(name, Buffer.alloc(size, i));
        file.set(name, model.get(name));
      }
      const listed: string[] = [];
      for (let ids = file.nextIds(); ids.length > 0; ids = file.nextIds()) {
        listed.push(...ids);
      }
      assert.deepEqual(listed.sort(), [...model.keys()].sort());
    }),
    { numRuns: 20 },
  );
});
