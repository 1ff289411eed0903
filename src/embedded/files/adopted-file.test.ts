import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { test } from 'node:test';
import { ScratchFolder } from '../../runtime/interface.ts';
import { AdoptedFile } from './adopted-file.ts';

test('a changed file is noticed after each pause, and soon while a program writes without one', () => {
  using folder = ScratchFolder.create();
  const file = folder.file('app.db');
  let nowMs = 0;
  const adopted = new AdoptedFile(file, folder.path, { nowMs: () => nowMs, monotonicMs: () => nowMs });
  const write = () => {
    adopted.beforeWrite();
    adopted.afterWrite();
  };
  adopted.note();
  write();
  appendFileSync(file, 'changed');
  write();
  nowMs += 0.02;
  assert.throws(write, { code: 'DIVERGED' });

  adopted.note();
  write();
  appendFileSync(file, 'changed again');
  for (const untilMs = nowMs + 10; nowMs < untilMs; nowMs += 0.005) {
    write();
  }
  assert.throws(write, { code: 'DIVERGED' });
  assert.throws(write, { code: 'DIVERGED' });
});
