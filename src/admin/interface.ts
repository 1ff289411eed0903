/**
 * Public interface of the `admin` layer: what the node shares with the command line and the dashboard. That is the JSON of the methods for
 * administrators, and SQL about conflicts, consumers, sizes and migrations. It also runs in the dashboard, so it uses nothing of Node.js.
 */
export type {
  ChangeJson,
  ConvertedAnswers,
  DatabaseStatusJson,
  DecisionJson,
  DifferentRow,
  GroupJson,
  PastRowsJson,
  StatusJson,
  TokenJson,
  TransactionChangesJson,
  UserJson,
} from './answers.ts';
export {
  byTransaction,
  type Conflict,
  conflictOf,
  conflictsSql,
  formerRowid,
  isConcurrentChangeError,
  type Obstacle,
  readableLiteral,
  restorationOf,
  valuesText,
  type Writer,
  type Writers,
} from './conflicts.ts';
export { consumersTableSql, endedSession, forgetConsumerSql, sessionIdLength } from './consumers-table.ts';
export { hasDashboardComment, withDashboardComment } from './dashboard-comment.ts';
export { type SelectedDatabase, selectDatabases } from './database-selection.ts';
export type { AdminMethod, AdminServices, AnswerOf, ExactRequest, RequestOf } from './methods.ts';
export {
  compareMigrationNames,
  type HistoryEntry,
  type HistoryRow,
  historyOf,
  historySql,
  historyTables,
  type MigrationTool,
  versionOf,
} from './migration-history.ts';
export { databaseNameFilter } from './name-patterns.ts';
export { placementCopiesText, placementMovesText, placementPauseText, placementStateText } from './placement-words.ts';
export { type ReadRows, readSchemaState, type SchemaState, SchemaSurvey, type SurveyResult } from './schema-survey.ts';
export { tableSizesSql } from './table-sizes.ts';
