/** Which test files exist, and which of them a plain `npm test` runs. Names are relative to the root. */
import { globSync, statSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** The root of the repository. */
export const root = fileURLToPath(new URL('../..', import.meta.url));

/** Folders and files with tests. */
const allTests = ['src', 'test', 'demo', 'site'];

/** What `npm test` runs, without `slowTests`. */
const quickTests = [
  'src',
  'test/tooling',
  'test/hrana',
  'test/surface',
  'test/backup/s3-store.test.ts',
  'test/access.test.ts',
  'test/acks.test.ts',
  'test/docs-links.test.ts',
  'test/log-format.test.ts',
  'test/random-sessions/first-seeds.test.ts',
  'test/replication.test.ts',
  'test/server.test.ts',
  'test/clients/libsql-client.test.ts',
  'test/upgrade/data-folder.test.ts',
  'test/failover/failover.test.ts',
];

/** Only `npm test -- --all` runs these: fuzzers, and tests that start or kill many processes. */
const slowTests = [
  'src/backup/backup-simulation.test.ts',
  'src/backup/restore.test.ts',
  'src/database/export/retention.test.ts',
  'src/database/readers/reader-pool.test.ts',
  'src/database/replica/rejoin.test.ts',
  'src/database/snapshots/frozen-snapshot.test.ts',
  'src/embedded/lifecycle.test.ts',
  'src/embedded/lost-writes.test.ts',
  'src/log/log-crash.test.ts',
  'src/node/backup/backup-seeding.test.ts',
  'src/sqlite/merge/convergence-seeds.test.ts',
  'test/hrana/fuzz.test.ts',
];

/** All test files, or those in the given files and folders (absolute or relative to the root). */
export function findTestFiles(selection: readonly string[] = allTests): string[] {
  const files = selection.flatMap((entry) => {
    const full = path.resolve(root, entry);
    return statSync(full).isDirectory()
      ? globSync('**/*.test.ts', { cwd: full, exclude: ['**/node_modules/**'] }).map((name) => path.join(full, name))
      : [full];
  });
  return files.map((file) => path.relative(root, file));
}

/** The files that find most faults in a few minutes. */
export function findQuickTestFiles(): string[] {
  return findTestFiles(quickTests).filter((name) => !slowTests.includes(name));
}
