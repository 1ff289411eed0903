import assert from 'node:assert/strict';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { onOriginal, Pds } from '../test/applications/applications.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { medianRatio } from './measuring/median.ts';
import { type Contestant, runRounds, valuesOf } from './measuring/rounds.ts';

const listedPosts = 10;
const warmUpSeconds = 5;

/** Sends one request at a time. */
function contestant(name: string, request: () => Promise<void>): Contestant {
  return {
    name,
    async measure(seconds) {
      const startMs = performance.now();
      let count = 0;
      for (; performance.now() - startMs < seconds * 1000; count += 1) {
        await request();
      }
      return count / ((performance.now() - startMs) / 1000);
    },
  };
}

async function contestantsOf(name: string, pds: Pds) {
  const account = await pds.createAccount('alice');
  const write = () => pds.post(account, 'Hello');
  const read = async () => assert.equal((await pds.posts(account, listedPosts)).length, listedPosts);
  for (let count = 0; count < listedPosts; count += 1) {
    await write();
  }
  return { read: contestant(`${name} read`, read), write: contestant(`${name} write`, write) };
}

async function run({ rounds, seconds, directory, report }: BenchmarkOptions): Promise<void> {
  const backupUrl = pathToFileURL(path.join(directory, 'backups')).href;
  await using replicated = await Pds.open(path.join(directory, 'quorate'), { QUORATE_BACKUP_TO: backupUrl });
  await using original = await Pds.open(path.join(directory, 'original'), onOriginal);
  const ours = await contestantsOf('quorate', replicated);
  const theirs = await contestantsOf('better-sqlite3', original);
  for (const kind of ['read', 'write'] as const) {
    const rates = await runRounds([ours[kind], theirs[kind]], {
      rounds,
      seconds,
      unit: 'requests/s',
      report,
      warmUpSeconds,
    });
    report.detail(`${kind}sPerSecond`, Object.fromEntries(rates));
    report.figure(
      `pds.${kind}_time_ratio`,
      medianRatio(valuesOf(rates, theirs[kind].name), valuesOf(rates, ours[kind].name)),
    );
  }
}

export const benchmark: Benchmark = {
  question:
    "How many times as long does a request to Bluesky's PDS take on Quorate with a backup as on better-sqlite3?",
  rounds: 7,
  seconds: 1,
  run,
};
