import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { temporaryFolder } from '../embedded/testing/temporary-node.ts';
import { nodeFileSystem } from './node-file-system.ts';
import { latestVersion, OptionalFile, type StoredFormat, upgradeStored } from './stored-files.ts';
import { nullLogger } from './types.ts';

/** Upgrades data that consists of the steps it got, and stops at a step like a crash. */
function upgrade(data: { version: number; steps: string[] }, crashAt?: string): void {
  const step = (name: string) => (steps: string[]) => {
    if (name === crashAt) {
      throw new Error('the power failed');
    }
    steps.push(name);
  };
  const format: StoredFormat<(steps: string[]) => void> = {
    name: 'test file',
    first: 1,
    steps: ['to 2', 'to 3', 'to 4'].map(step),
  };
  assert.equal(latestVersion(format), 4);
  const save = (version: number) => {
    data.version = version;
  };
  upgradeStored(format, { version: data.version, place: '/data/file', target: data.steps, save });
}

test('stored data of an earlier version gets the missing steps once, also when a crash interrupts them', () => {
  const data = { version: 2, steps: [] };
  assert.throws(() => upgrade(data, 'to 4'), /power failed/);
  assert.deepEqual(data, { version: 3, steps: ['to 3'] });
  upgrade(data);
  upgrade(data);
  assert.deepEqual(data, { version: 4, steps: ['to 3', 'to 4'] });
});

test('stored data of a newer version is refused unchanged, with the remedy', () => {
  const data = { version: 5, steps: [] };
  assert.throws(() => upgrade(data), {
    code: 'FORMAT_VERSION',
    message: 'the test file /data/file has format version 5; this version of Quorate reads up to 4',
    hint: 'A newer version of Quorate has written it. Install that version again.',
  });
  assert.deepEqual(data, { version: 5, steps: [] });
});

test('a file that is missing, damaged or cannot be written is no error, and only the last two are logged', () => {
  using folder = temporaryFolder();
  const warnings: string[] = [];
  const logger = { ...nullLogger, warn: (_fields: object, message: string) => warnings.push(message) };
  const open = (name: string) =>
    new OptionalFile<number>({
      runtime: { files: nodeFileSystem, logger },
      path: path.join(folder.path, name),
      subject: 'the number',
      parse: (value) => {
        assert.equal(typeof value, 'number');
        return value as number;
      },
    });
  const file = open('number.json');
  assert.equal(file.read(), undefined);
  assert.equal(file.write(5), true);
  assert.equal(file.read(), 5);
  assert.deepEqual(warnings, []);
  writeFileSync(path.join(folder.path, 'number.json'), '"five"');
  assert.equal(file.read(), undefined);
  assert.equal(open('missing/number.json').write(5), false);
  assert.deepEqual(warnings, ['cannot read the number', 'cannot save the number']);
});
