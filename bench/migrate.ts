import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { mapConcurrently } from '../src/runtime/interface.ts';
import { quorate } from '../test/command-line.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoop, closedLoopRate } from './measuring/closed-loop.ts';
import { median } from './measuring/median.ts';
import { formatNumber, settlingSeconds } from './measuring/rounds.ts';
import { insertItem, itemTableStatements, itemValues } from './nodes/item-table.ts';
import { adminPassword, BenchServer } from './nodes/server.ts';

/** Makes a file of about 100 kB. */
const templateRows = 500;

const creators = 8;
const writers = 64;

/** The template, the other database and the built-in ones. */
const furtherDatabases = 4;

const pollMs = 1_000;

async function run(options: BenchmarkOptions): Promise<void> {
  const { databases, directory, rounds, seconds, report } = options;
  const flags = [`--max-databases=${databases + furtherDatabases}`, `--min-open-databases=${furtherDatabases}`];
  await using server = await BenchServer.start(path.join(directory, 'server'), ...flags);
  const folder = path.join(directory, 'migrations');
  mkdirSync(folder);
  const { token } = await server.client.login('admin', adminPassword);
  const migrate = async (name: string, sql: string, pattern: string) => {
    writeFileSync(path.join(folder, `${name}.sql`), sql);
    const { exitCode, stderr } = await quorate([
      'migrate',
      folder,
      `--databases=${pattern}`,
      `--port=${server.port}`,
      `--token=${token}`,
    ]);
    if (exitCode !== 0) {
      throw new Error(`the migration has failed: ${stderr}`);
    }
  };
  await createAll(server, databases, () => migrate('0_items', itemTableStatements.join(';\n'), 'template,other'));

  let row = 0;
  const write = () => {
    row += 1;
    return server.client.execute('other', [{ sql: insertItem, parameters: itemValues(row) }]);
  };
  await closedLoopRate(writers, settlingSeconds(2, seconds), write);
  let columns = 0;
  const measure = async (clients: number) => {
    await untilIdle(server, seconds);
    const alone = await closedLoopRate(clients, seconds, write);
    const startMs = performance.now();
    let isOver = false;
    columns += 1;
    const sql = `ALTER TABLE item ADD COLUMN added_${columns} TEXT`;
    const migrating = migrate(`${columns}_column`, sql, 'tenant-*').finally(() => {
      isOver = true;
    });
    const [meanwhile] = await Promise.all([closedLoop(clients, () => isOver, write), migrating]);
    const rate = databases / ((performance.now() - startMs) / 1000);
    const writes = `${formatNumber(meanwhile)} writes/s, alone ${formatNumber(alone)}`;
    report.print(`${formatNumber(rate)} databases/s; ${clients} other clients: ${writes}`);
    return { rate, ratio: meanwhile / alone };
  };
  const results: Record<'many' | 'one', { rate: number; ratio: number }>[] = [];
  for (let round = 0; round < rounds; round += 1) {
    results.push({ many: await measure(writers), one: await measure(1) });
  }
  report.figure('migrate.databases_per_s', median(results.map(({ many }) => many.rate)));
  report.figure('migrate.other_write_ratio', median(results.map(({ many }) => many.ratio)));
  report.figure('migrate.single_write_ratio', median(results.map(({ one }) => one.ratio)));
}

async function createAll({ client }: BenchServer, databases: number, createTables: () => Promise<void>): Promise<void> {
  for (const database of ['template', 'other']) {
    await client.createDatabase({ database, role: '' });
  }
  await createTables();
  await client.execute(
    'template',
    Array.from({ length: templateRows }, (_, index) => ({ sql: insertItem, parameters: itemValues(index) })),
  );
  const names = Array.from({ length: databases }, (_, index) => `tenant-${index}`);
  await mapConcurrently(names, creators, (database) =>
    client.createDatabase({ database, role: '', template: 'template' }),
  );
}

/** Waits until the server has closed the tenants. A very short run does not wait. */
async function untilIdle({ client }: BenchServer, seconds: number): Promise<void> {
  const countOpen = async () => (await client.status()).databases.filter(({ state }) => state === 'open').length;
  while (seconds >= 1 && (await countOpen()) > furtherDatabases) {
    await sleep(pollMs);
  }
}

export const benchmark: Benchmark = {
  question: 'How fast does one server add a column to thousands of idle databases, and what does that cost the others?',
  rounds: 1,
  seconds: 10,
  databases: 5_000,
  run,
};
