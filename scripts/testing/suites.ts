/** Which test files exist, and which suite runs them. CONTRIBUTING.md says what belongs where. Names are relative to the root. */
import { globSync, statSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** The root of the repository. */
export const root = fileURLToPath(new URL('../..', import.meta.url));

/** The directories that have tests. */
const allTests = ['src', 'test', 'demo', 'site'];

/** What `npm test` runs, except for the files that `integrationTests` or `fullSuiteOnly` name. These need nothing but Node.js. */
const quickTests = [
  'src',
  'demo',
  'test/tooling',
  'test/bench/report.test.ts',
  'test/surface',
  'test/access.test.ts',
  'test/acks.test.ts',
  'test/docs-links.test.ts',
  'test/log-format.test.ts',
  'test/server.test.ts',
  'test/clients/libsql-client.test.ts',
  'test/random-sessions/first-seeds.test.ts',
];

/** Slow unit tests, and those that need programs such as Git or mkfifo. */
const otherUnitTests = [
  'src/backup/acknowledging-backup.test.ts',
  'src/backup/addressing-style.test.ts',
  'src/backup/backup-simulation.test.ts',
  'src/backup/backup-uploader.test.ts',
  'src/backup/object-store.test.ts',
  'src/backup/restore.test.ts',
  'src/backup/s3-store.test.ts',
  'src/changes/change-cursor.test.ts',
  'src/changes/change-feeds.test.ts',
  'src/changes/migrations.test.ts',
  'src/cluster/bucket/bucket-coordinator.test.ts',
  'src/cluster/group-recovery.test.ts',
  'src/database/database.test.ts',
  'src/database/export/retention.test.ts',
  'src/database/leadership/leadership.test.ts',
  'src/database/merge/merging.test.ts',
  'src/database/replica/rejoin.test.ts',
  'src/database/snapshots/frozen-snapshot.test.ts',
  'src/database/verify/verifications.test.ts',
  'src/database/writer/data-threads.test.ts',
  'src/embedded/embedded-database.test.ts',
  'src/embedded/lost-writes.test.ts',
  'src/embedded/replica.test.ts',
  'src/log/log-crash.test.ts',
  'src/node/clients/auth/auth.test.ts',
  'src/node/catalog/backup/backup-seeding.test.ts',
  'src/node/catalog/idle/idle.test.ts',
  'src/node/startup/lifecycle/node.test.ts',
  'src/server/grpc/multi-service.test.ts',
  'src/sqlite/capture/table-copy.test.ts',
  'src/sqlite/changes/change-reader.test.ts',
  'src/sqlite/import-export.test.ts',
  'src/sqlite/many-tables.test.ts',
  'src/sqlite/merge/convergence.test.ts',
  'src/sqlite/operations/row-identity.test.ts',
  'src/sqlite/publications/writing-subscribers.test.ts',
  'src/sqlite/recovery/row-history.test.ts',
  'src/sqlite/rows.test.ts',
  'src/tls/certificate-renewal.test.ts',
  'test/histories',
  'test/tooling/changed-tests.test.ts',
];

/** Simulations and random tests. */
const seededTests = [
  'test/simulation/simulation.test.ts',
  'test/simulation/output-gate.test.ts',
  'test/simulation/bucket',
  'test/output-gate/transparency',
  'test/random-sessions/upserts.test.ts',
  'test/paths/fast-paths.test.ts',
  'test/scripts/truncation.test.ts',
];

/** Real processes, for each invariant of ARCHITECTURE.md. `quickTests` has more. */
const invariantTests = {
  I1: ['test/bucket/kills.test.ts'],
  I2: ['test/bucket/acknowledgements.test.ts'],
  I3: ['test/forged-replicas.test.ts', 'test/forged-upstream.test.ts'],
  I4: ['test/replication.test.ts', 'test/large/chunks.test.ts'],
  I5: ['test/failover/failover.test.ts'],
  I6: ['test/lost-writes.test.ts', 'test/multi/multi.test.ts'],
  I7: ['test/divergence-docs.test.ts', 'test/background/budget.test.ts'],
  I8: ['test/hrana/transactions.test.ts'],
  I9: ['test/client/keys.test.ts', 'test/faults/lost-answers.test.ts'],
  I10: ['test/crash.test.ts', 'test/exhaustion/full-disk.test.ts'],
  I11: ['test/exhaustion/before-login.test.ts', 'test/exhaustion/logins.test.ts', 'test/grpc-limits.test.ts'],
} as const;

/** Real processes, for each public interface. */
const interfaceTests = {
  library: ['test/database-api.test.ts', 'test/embedded-processes.test.ts'],
  'better-sqlite3': ['test/better-sqlite3'],
  'application files': ['test/application-files/outside-changes.test.ts', 'test/application-files/roots.test.ts'],
  'node:sqlite': ['test/node-sqlite/compare.test.ts', 'test/node-sqlite/register.test.ts'],
  client: ['test/client/docs.test.ts', 'test/client/members.test.ts', 'test/client/tenants.test.ts'],
  libSQL: ['test/hrana', 'test/clients/drizzle.test.ts', 'test/clients/kysely.test.ts'],
  'gRPC and HTTP': ['test/foreign-client.test.ts', 'test/http-methods.test.ts', 'test/health.test.ts'],
  'command line': [
    'test/admin-password.test.ts',
    'test/schema-migrations/commands.test.ts',
    'test/schema-migrations/layouts.test.ts',
    'test/sqlite-files.test.ts',
  ],
  vectors: ['test/vectors/libsql.test.ts'],
  dashboard: ['test/dashboard/dashboard.test.ts'],
  metrics: ['test/metrics.test.ts'],
  'change streams': ['test/changes/consumers.test.ts', 'test/changes/nats-sink.test.ts'],
  publications: ['test/partial-replicas.test.ts'],
  backups: ['test/backup/docs.test.ts', 'test/backup/s3-store.test.ts'],
  placement: ['test/placement/sql.test.ts'],
} as const;

/** Data that released versions have stored. */
const formatTests = [
  'test/upgrade/data-folder.test.ts',
  'test/upgrade/records.test.ts',
  'test/upgrade/backups.test.ts',
  'test/upgrade/change-streams.test.ts',
  'test/upgrade/multi-primary.test.ts',
  'test/upgrade/stored-formats.test.ts',
];

/** What the gate runs after `npm test`. These may need the programs that `.ci/install` installs. */
const integrationTests = [
  ...otherUnitTests,
  ...seededTests,
  ...Object.values(invariantTests).flat(),
  ...Object.values(interfaceTests).flat(),
  ...formatTests,
];

/** Files in the directories above that take too long for the gate. */
const fullSuiteOnly = [
  'src/database/readers/reader-pool.test.ts',
  'src/embedded/lifecycle.test.ts',
  'src/node/topology/placement/planner/placement-plan.test.ts',
  'src/sqlite/merge/convergence-seeds.test.ts',
  'src/sqlite/recovery/row-writes.test.ts',
  'test/better-sqlite3/restores.test.ts',
  'test/hrana/fuzz.test.ts',
];

/** All test files, or those in the given files and directories (absolute or relative to the root). */
export function findTestFiles(selection: readonly string[] = allTests): string[] {
  const files = selection.flatMap((entry) => {
    const full = path.resolve(root, entry);
    return statSync(full).isDirectory()
      ? globSync('**/*.test.ts', { cwd: full, exclude: ['**/node_modules/**'] }).map((name) => path.join(full, name))
      : [full];
  });
  const names = [...new Set(files.map((file) => path.relative(root, file)))];
  // `node --test` takes its arguments for patterns, and would leave out such a file without an error.
  const pattern = names.find((name) => /[*?[\]{}()!]/.test(name));
  if (pattern !== undefined) {
    throw new Error(`The name of ${pattern} has a character of glob patterns. Rename the file.`);
  }
  return names;
}

function findExcept(selection: readonly string[], exceptions: readonly string[]): string[] {
  const excluded = new Set(findTestFiles(exceptions));
  return findTestFiles(selection).filter((name) => !excluded.has(name));
}

/** The gate consists of `quick` and `integration`, which have no file in common. */
export const suiteNames = ['quick', 'integration', 'full'] as const;

export type SuiteName = (typeof suiteNames)[number];

/** The files of a suite. */
export function findSuite(name: SuiteName): string[] {
  switch (name) {
    case 'quick':
      return findExcept(quickTests, [...integrationTests, ...fullSuiteOnly]);
    case 'integration':
      return findExcept(integrationTests, fullSuiteOnly);
    case 'full':
      return findTestFiles();
  }
}
