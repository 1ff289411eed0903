import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { FoldingLogger, foldingPeriodMs, maxFloodRepeats, maxFoldedMessages, maxRepeats } from './folding-logger.ts';
import { createNodeRuntime } from './node-runtime.ts';

function folding(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const lines: Record<string, unknown>[] = [];
  const at = (level: string) => (fields: object, message: string) => void lines.push({ level, message, ...fields });
  const target = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') };
  return { lines, logger: new FoldingLogger(target, createNodeRuntime().timers) };
}

/** A name without digits. */
function nameOf(number: number): string {
  return [...String(number)].map((digit) => 'abcdefghij'[Number(digit)]).join('');
}

test('a flood of one message becomes its first lines and a summary, and hides no other message', (t) => {
  const { lines, logger } = folding(t);
  const flood = (count: number) => {
    for (let i = 0; i < count; i += 1) {
      const database = `shop-${nameOf(i)}`;
      logger.warn({ database }, `${database} has had no primary for ${i} ms`);
    }
    return lines.splice(0).length;
  };
  assert.equal(flood(1_000), maxRepeats);
  logger.warn({}, 'the disk is full');
  t.mock.timers.tick(foldingPeriodMs);
  assert.deepEqual(lines.splice(0), [
    { level: 'warn', message: 'the disk is full' },
    {
      level: 'warn',
      message: 'shop-jjj has had no primary for 999 ms (the last of 950 omitted lines)',
      database: 'shop-jjj',
      databases: 'shop-fa, shop-fb, shop-fc, shop-fd, shop-fe',
      omitted: 950,
    },
  ]);
  assert.equal(flood(1_000), maxFloodRepeats);
  t.mock.timers.tick(foldingPeriodMs);
  t.mock.timers.tick(foldingPeriodMs);
  assert.equal(lines.splice(0).length, 1);
  assert.equal(flood(maxRepeats), maxRepeats);
});

test('different messages without end are limited too, and the last summary is written at the end', (t) => {
  const { lines, logger } = folding(t);
  for (let i = 0; i < 3 * maxFoldedMessages; i += 1) {
    logger.info({}, `cannot find ${nameOf(i)}`);
  }
  logger[Symbol.dispose]();
  assert.equal(lines.length, maxFoldedMessages + maxRepeats + 1);
  assert.equal(lines.at(-1)?.['omitted'], 2 * maxFoldedMessages - maxRepeats);
});
