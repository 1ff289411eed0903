import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LoadProgress } from './load-progress.ts';

test('a terminal shows how many lines of a long dump have run, and a pipe gets nothing', async () => {
  for (const terminal of [{ columns: 80, rows: 24 }, undefined]) {
    const printed: string[] = [];
    const time = { ms: 0 };
    const streams = { out: (text: string) => printed.push(text), err: () => {}, terminal };
    async function* dump() {
      for (let i = 0; i < 2_500; i += 1) {
        time.ms = i;
        yield 'INSERT INTO t VALUES (1);';
      }
    }
    {
      using progress = new LoadProgress(streams, { nowMs: () => 0, monotonicMs: () => time.ms });
      for await (const _ of progress.count(dump())) {
        // Nothing runs here.
      }
    }
    const shown = ['\r\u001b[K2,000 lines', '\r\u001b[K2,500 lines', '\n'];
    assert.deepEqual(printed, terminal === undefined ? [] : shown);
  }
});
