/**
 * The main promise on random data: whatever SQL a primary runs, its replicas show the same, and so does a replica that is
 * made from nothing but the log. Random schemas and statements, many of which fail on purpose, over real gRPC.
 *
 * `QUORATE_SEED=N npm test -- test/equality.property.test.ts` begins with another seed, and `QUORATE_SEEDS=N` sets their number.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, before, test } from 'node:test';
import type { EmbeddedDatabase, Quorate } from 'quorate';
import { findFreePorts } from '../demo/free-port.ts';
import { library } from './program.ts';
import { RandomSql, type RandomStatement } from './random-sql.ts';
import { seedRange } from './seeds.ts';

const quorate: typeof import('quorate') = await import(library);

const transactionsPerSeed = 500;

/** Transactions after which replicas are compared, so that a difference is found near its cause. */
const comparisonInterval = 100;

/** After these transactions a node is closed and opened again: a replica that has to catch up, and the primary. */
const replicaRestartAt = 150;
const primaryRestartAt = 350;

const adminPassword = 'a password of this test';
/** Without the background comparison, which writes markers: a replica may have one more than a digest of its primary. */
const limits = { heartbeatIntervalMs: 50, backoffMaxMs: 100, scrubIntervalMs: 0 };
const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-equality-'));

let primary: Quorate;
/** Follows the primary. */
let near: Quorate;
/** Follows `near`: a replica of a replica. */
let far: Quorate;

/** Where nodes listen, so that one that is opened again is found by those who follow it. */
const ports = new Map<string, number>();

async function open(name: string): Promise<Quorate> {
  const port = ports.get(name) ?? (await findFreePorts('127.0.0.1', [0]))[0] ?? 0;
  ports.set(name, port);
  const listen = { port };
  return await quorate.Quorate.open({ directory: path.join(folder, name), name, listen, adminPassword, limits });
}

async function openAgain(node: Quorate): Promise<Quorate> {
  await node[Symbol.asyncDispose]();
  return await open(node.nodeName);
}

function follow(node: Quorate, upstream: Quorate, name: string): Promise<EmbeddedDatabase> {
  const { address } = upstream;
  return node.replica(name, { host: '127.0.0.1', port: address?.port, username: 'admin', password: adminPassword });
}

before(async () => {
  primary = await open('primary');
  near = await open('near');
  far = await open('far');
});

after(async () => {
  for (const node of [far, near, primary]) {
    await node?.[Symbol.asyncDispose]();
  }
  rmSync(folder, { recursive: true });
});

/** Statement by statement; those that fail are left out. */
async function runInteractively(db: EmbeddedDatabase, statements: readonly RandomStatement[]): Promise<void> {
  await db.transaction(async (tx) => {
    for (const { sql, succeeded } of statements) {
      const accepted = await tx.run(sql, undefined, { readBigInts: true }).then(
        () => true,
        (error: unknown) => !isExpected(error),
      );
      if (accepted) {
        succeeded();
      }
    }
  });
}

/** At once; one that fails takes all of them away. */
async function runAsBatch(db: EmbeddedDatabase, statements: readonly RandomStatement[]): Promise<void> {
  await db.batch(
    statements.map(({ sql }) => sql),
    { readBigInts: true },
  );
  for (const { succeeded } of statements) {
    succeeded();
  }
}

/** DISK_FULL is what SQLite says when AUTOINCREMENT has given the largest rowid there is. */
const expectedCodes: ReadonlySet<string> = new Set([
  'SQL_ERROR',
  'CONSTRAINT_VIOLATION',
  'UNSUPPORTED_STATEMENT',
  'INVALID_ARGUMENT',
  'TRANSACTION_CLOSED',
  'DISK_FULL',
]);

/** Random SQL is refused for many reasons; a defect is none of them. */
function isExpected(error: unknown): boolean {
  if (quorate.isQuorateError(error) && expectedCodes.has(error.code)) {
    return true;
  }
  throw error;
}

async function runTransaction(db: EmbeddedDatabase, random: RandomSql, index: number): Promise<number> {
  const statements = random.transaction();
  const run = index % 3 === 0 ? runAsBatch : runInteractively;
  const committed = await run(db, statements).then(
    () => true,
    (error: unknown) => !isExpected(error),
  );
  random.settle(committed);
  return statements.length;
}

async function assertEqual(
  source: EmbeddedDatabase,
  replicas: readonly EmbeddedDatabase[],
  when: string,
): Promise<void> {
  const expected = await source.digest();
  for (const replica of replicas) {
    const { open, failure } = await replica.status();
    await replica.waitFor(expected.position, { timeoutMs: 30_000 }).catch((cause: unknown) => {
      throw new Error(`${when}: ${JSON.stringify(failure ?? open?.replication)}`, { cause });
    });
    assert.deepEqual(await replica.digest(), expected, when);
  }
}

for (const seed of seedRange(Number(process.env['QUORATE_SEEDS'] ?? 4))) {
  test(`replicas and a replica made from the log alone hold what the primary holds (seed ${seed})`, async (context) => {
    const name = `seed-${seed}`;
    const random = new RandomSql(seed, { rollbacks: true });
    let source = await primary.createDatabase(name);
    let replicas = [await follow(near, primary, name), await follow(far, near, name)];
    let statements = 0;
    try {
      for (let index = 1; index <= transactionsPerSeed; index += 1) {
        statements += await runTransaction(source, random, index);
        if (index === replicaRestartAt) {
          far = await openAgain(far);
          replicas = [...replicas.slice(0, -1), await far.database(name)];
        }
        if (index === primaryRestartAt) {
          primary = await openAgain(primary);
          source = await primary.database(name);
        }
        if (index % comparisonInterval === 0) {
          await assertEqual(source, replicas, `after transaction ${index}`);
        }
      }
      await using late = await open(`late-${seed}`);
      await assertEqual(source, [await follow(late, primary, name)], 'made from the log alone');
    } catch (error) {
      console.error(`To replay it: QUORATE_SEED=${seed} npm test -- test/equality.property.test.ts`);
      throw error;
    }
    const { tipTxId } = (await source.status()).open ?? {};
    context.diagnostic(`${statements} statements, ${tipTxId} records`);
    for (const node of [far, near, primary]) {
      await node.deleteDatabase(name);
    }
  });
}
