import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { createNodeRuntime } from '../runtime/interface.ts';
import { expireSavedContents, keepFileName, takeoverMark } from './saved-contents.ts';

const hourMs = 3_600_000;

test('many takeovers neither fill the disk nor displace the state before the first, and other contents stay', (t) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-saved-'));
  t.after(() => fs.rmSync(directory, { recursive: true }));
  const save = (hour: number, mark: string) => {
    const folder = path.join(directory, 'saved', `content-${hour}-${hour * hourMs}`);
    fs.mkdirSync(folder, { recursive: true });
    fs.writeFileSync(path.join(folder, keepFileName), mark);
  };
  const keptAt = (hour: number) => {
    const runtime = createNodeRuntime();
    expireSavedContents({
      directory,
      runtime: { ...runtime, clock: { ...runtime.clock, nowMs: () => hour * hourMs } },
    });
    return fs.readdirSync(path.join(directory, 'saved')).map((name) => Number(name.split('-')[1]));
  };
  save(10, '');
  for (let hour = 20; hour <= 30; hour += 1) {
    save(hour, takeoverMark);
  }
  assert.deepEqual(keptAt(30), [10, 20, 24, 28, 29, 30]);
  assert.deepEqual(keptAt(25 + 7 * 24), [10, 28, 29, 30]);
  assert.deepEqual(keptAt(1_000), [10]);
});
