/** Random programs reach the fast paths, and avoid them when they are switched off. Otherwise both settings would test the same. */

import assert from 'node:assert/strict';
import { DatabaseSync, StatementSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { HranaConnection } from '../../src/client/hrana-connection.ts';
import type { FastPath } from '../../src/runtime/fast-paths.ts';
import { hasProgressHandler } from '../../src/sqlite/interface.ts';
import { compare } from './comparison.ts';
import type { PathName } from './paths.ts';
import { isSql } from './program.ts';
import { randomProgram } from './random-program.ts';
import { Sites } from './sites.ts';

/** Collects the statements without results that `node:sqlite` runs on this thread. */
function watchStatements(t: TestContext): readonly string[] {
  const statements: string[] = [];
  const { run } = StatementSync.prototype;
  const { exec } = DatabaseSync.prototype;
  t.mock.method(StatementSync.prototype, 'run', function (this: StatementSync, ...args: Parameters<typeof run>) {
    statements.push(this.sourceSQL);
    return run.apply(this, args);
  });
  t.mock.method(DatabaseSync.prototype, 'exec', function (this: DatabaseSync, sql: string) {
    statements.push(sql);
    exec.call(this, sql);
  });
  return statements;
}

/** Functions need the writer on their thread, and transactions take snapshots, with either setting. */
const program = randomProgram(1).filter((step) => isSql(step) && !step.sql.startsWith('SAVEPOINT'));

const withoutLookups = program.filter((step) => isSql(step) && (step.kind === 'write' || / LIMIT /.test(step.sql)));

const sharedSnapshotRuns = 10;

async function run(sites: Sites, path: PathName, steps = program): Promise<void> {
  assert.equal(await compare(await sites.site(path), steps), undefined);
}

async function countShortReads(sites: Sites, steps: typeof program): Promise<number> {
  await run(sites, 'hrana-ws', steps);
  const [one] = await sites.servers();
  return Number(/^quorate_short_reads_total (\d+)/m.exec(await one.metrics())?.[1]);
}

async function countStatements(t: TestContext, sites: Sites, pattern: RegExp): Promise<number> {
  const statements = watchStatements(t);
  await run(sites, 'adapter');
  return statements.filter((sql) => pattern.test(sql)).length;
}

/**
 * The others need a backup, a cluster, a restart, many rows or several clients: see `native-encoder.test.ts`, `log-opening.test.ts`, `acknowledging-backup.test.ts`, `forwarded-user.test.ts`, the simulation of
 * groups, `s3-object-requests.test.ts`, `client/tenants.test.ts`, `output-gate/outside.test.ts` and `outside-world.test.ts`.
 */
type SqlFastPath = Exclude<
  FastPath,
  | 'commit-delay'
  | 'companion'
  | 'direct-s3-requests'
  | 'held-files'
  | 'native-encoder'
  | 'recorded-tail'
  | 'one-step-creation'
  | 'request-stream'
  | 'shared-connections'
  | 'store-clock'
  | 'upload-cache'
>;

/** Each runs the program, and counts the uses of its fast path. */
const measures: Readonly<Record<SqlFastPath, (t: TestContext, sites: Sites) => Promise<number>>> = {
  'program-writer': (t, sites) => countStatements(t, sites, /^INSERT INTO item/),
  'shared-snapshots': async (t, sites) => {
    // A writer on this thread would begin transactions, too.
    await using withoutWriter = new Sites(`${sites.fastPathsOff},program-writer`);
    // Reads share nothing while the writer's thread still has its lock, which on a busy machine can outlast every burst of one run.
    const statements = watchStatements(t);
    for (let count = 0; count < sharedSnapshotRuns; count += 1) {
      await run(withoutWriter, 'adapter');
    }
    return statements.filter((sql) => sql === 'BEGIN').length;
  },
  'no-first-savepoint': async (t, sites) => {
    const statements = watchStatements(t);
    await run(sites, 'adapter');
    const isFirst = (at: number) => statements[at - 1] === 'BEGIN IMMEDIATE';
    return statements.filter((sql, at) => /^INSERT INTO (item|owner|log)/.test(sql) && isFirst(at)).length;
  },
  'thread-caches': async (t, sites) => {
    // The bundled adapter has its own class of caches, and a mock that records each call would be too slow for all maps.
    const { get } = Map.prototype;
    let hits = 0;
    Map.prototype.get = function (key) {
      const value = get.call(this, key);
      hits += Number(value?.hasNamedParameters !== undefined);
      return value;
    };
    t.after(() => {
      Map.prototype.get = get;
    });
    await run(sites, 'adapter');
    return hits;
  },
  'binary-reads': async (t, sites) => {
    const read = t.mock.method(HranaConnection.prototype, 'read');
    await run(sites, 'client');
    return read.mock.calls.filter(({ result }) => result !== undefined).length;
  },
  'node-lookups': (_t, sites) => countShortReads(sites, program),
  'node-queries': (_t, sites) => countShortReads(sites, withoutLookups),
};

for (const [name, measure] of Object.entries(measures)) {
  const skip = name === 'node-queries' && !hasProgressHandler() && 'the extension was not built';
  test(`a random program uses the fast path ${name}`, { skip }, async (t) => {
    await using sites = new Sites('');
    assert.ok((await measure(t, sites)) > 0);
  });

  test(`it does not when ${name} is switched off`, async (t) => {
    await using sites = new Sites(name);
    assert.equal(await measure(t, sites), 0);
  });
}
