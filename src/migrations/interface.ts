/**
 * Public interface of the `migrations` layer. It is a client: each database records its own state, in the transaction of the migration, so
 * no server knows of a run. docs/schema-migrations.md describes it for users.
 */
export {
  type DatabaseFailures,
  type DatabaseNotes,
  forEachDatabase,
  groupFailures,
  groupNotes,
  NodeCircuitBreaker,
} from './many-databases.ts';
export { type Migration, type MigrationFolder, readMigrationFolder } from './migration-folder.ts';
export { lastMigrationOf } from './migration-plan.ts';
export { detourToHub } from './migration-transaction.ts';
export {
  type MigrateOptions,
  type MigrationResult,
  type MigrationTarget,
  Migrator,
  migrate,
} from './migrator.ts';
export {
  type DatabaseSource,
  IncompleteMigrationError,
  migrateDatabases,
  type RolloutOptions,
  type RolloutProgress,
  type RolloutReport,
  requireMigratable,
  requireSelection,
} from './rollout.ts';
