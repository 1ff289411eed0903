/** Converts gRPC messages to the JSON that users see, with readable ids and times. */
import type {
  CreateTokenResponse,
  DatabaseStatus,
  Group,
  PastRowsResponse,
  StatusResponse,
  TransactionChangesResponse,
  User,
} from '../proto/interface.ts';
import { isoTime } from '../runtime/interface.ts';

/** Converts the status of a database to JSON: bytes in hexadecimal, and without fields that do not apply. */
export function databaseStatusJson(status: DatabaseStatus): Record<string, unknown> {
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
export function statusJson(status: StatusResponse): Record<string, unknown> {
  return { ...status, databases: status.databases.map(databaseStatusJson) };
}

export function userJson({ createdAtMs, ...user }: User): object {
  return { ...user, createdAt: isoTime(createdAtMs) };
}

export function tokenJson({ id, token, expiresAtMs }: CreateTokenResponse): object {
  return { id, token, expiresAt: isoTime(expiresAtMs) };
}

export function groupJson({ pausedUntilMs, ...group }: Group): object {
  return { ...group, pausedUntil: pausedUntilMs === 0 ? undefined : isoTime(pausedUntilMs) };
}

export function pastRowsJson({ rowsJson, ...answer }: PastRowsResponse): object {
  return { ...answer, rows: rowsJson.map((row) => JSON.parse(row) as unknown) };
}

export function transactionChangesJson({ changesJson, ...answer }: TransactionChangesResponse): object {
  return { ...answer, changes: changesJson.map((change) => JSON.parse(change) as unknown) };
}
