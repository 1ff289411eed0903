/** Converts gRPC messages to the JSON that users see, with readable ids and times. */
import type {
  DatabaseStatusJson,
  DecisionJson,
  DifferentRow,
  GroupJson,
  PastRowsJson,
  StatusJson,
  TokenJson,
  TransactionChangesJson,
  UserJson,
} from '../../../admin/interface.ts';
import type { Decision } from '../../../cluster/interface.ts';
import type {
  CreateTokenResponse,
  DatabaseStatus,
  Group,
  PastRowsResponse,
  StatusResponse,
  TransactionChangesResponse,
  User,
} from '../../../proto/interface.ts';
import { isoTime } from '../../../runtime/interface.ts';
import type { ReadableChange } from '../../../sqlite/interface.ts';

type ReadableRowChange = Extract<ReadableChange, { readonly table: string }>;

/** Converts the status of a database to JSON: bytes in hexadecimal, and without fields that do not apply. */
export function databaseStatusJson(status: DatabaseStatus): DatabaseStatusJson {
  const { databaseId, replication, ...rest } = status;
  return {
    ...rest,
    databaseId: databaseId.toString('hex'),
    replication: replication && withoutPassword(replication),
  };
}

function withoutPassword({ primaryPassword, ...rest }: NonNullable<DatabaseStatus['replication']>) {
  return rest;
}

/** Converts the status of a node to JSON, for `quorate status --json` and `/status`. */
export function statusJson(status: StatusResponse): StatusJson {
  return { ...status, databases: status.databases.map(databaseStatusJson) };
}

export function userJson({ createdAtMs, ...user }: User): UserJson {
  return { ...user, createdAt: isoTime(createdAtMs) };
}

export function tokenJson({ id, token, expiresAtMs }: CreateTokenResponse): TokenJson {
  return { id, token, expiresAt: isoTime(expiresAtMs) };
}

export function groupJson({ pausedUntilMs, ...group }: Group): GroupJson {
  return { ...group, pausedUntil: pausedUntilMs === 0 ? undefined : isoTime(pausedUntilMs) };
}

export function pastRowsJson({ rowsJson, ...answer }: PastRowsResponse): PastRowsJson {
  return { ...answer, rows: rowsJson.map((row) => JSON.parse(row) as DifferentRow) };
}

export function transactionChangesJson({ changesJson, ...answer }: TransactionChangesResponse): TransactionChangesJson {
  return { ...answer, changes: changesJson.map((change) => JSON.parse(change) as ReadableRowChange) };
}

/** Parses an election, which messages carry as text. */
export function decisionJson(decision: string): DecisionJson {
  return JSON.parse(decision) as Decision;
}
