/**
 * Adds and removes rows of `quorate_members`, the table in which a hub lists its members. The slot of a member is a number that selects the
 * ranges from which it takes automatic keys.
 */
import type { Position, Writer } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { NodeClient } from '../../../grpc-client/interface.ts';
import { isoTime } from '../../../runtime/interface.ts';

/** Inserts a member with the lowest free slot number, from 1 to 63. Inserts nothing if all are in use. */
const registerSql = `INSERT INTO quorate_members (slot, name, database_id, joined_at, publication)
WITH RECURSIVE slots(slot) AS (VALUES (1) UNION ALL SELECT slot + 1 FROM slots WHERE slot < 63)
SELECT slot, ?, ?, ?, ? FROM slots WHERE slot NOT IN (SELECT slot FROM quorate_members) ORDER BY slot LIMIT 1
RETURNING slot`;

export interface NewMember {
  readonly name: string;
  readonly databaseId: Uint8Array;
  readonly nowMs: number;
  /** Only for a subscriber, a member that has only this publication. */
  readonly publication?: string | undefined;
}

/**
 * Checks that the database is a hub and the name is free, so that a join fails before the hub's content is copied.
 * @throws QuorateError as `registerMember` does
 */
export async function checkNewMember(hub: NodeClient, database: string, name: string): Promise<void> {
  const statement = { sql: 'SELECT 1 FROM quorate_members WHERE name = ?', parameters: [name] };
  const { results } = await hub.execute(database, [statement]).catch((error: unknown) => {
    throw registrationError(error, name);
  });
  if (results[0]?.rows.length === 1) {
    throw nameTakenError(name);
  }
}

/**
 * Adds a member to the table of members on the hub.
 * @returns the position of the hub that includes it
 * @throws QuorateError WRONG_ROLE if the database is not a hub; INVALID_ARGUMENT if the name is taken; OVERLOADED …
 */
export async function registerMember(
  hub: Writer,
  { name, databaseId, nowMs, publication }: NewMember,
): Promise<Position> {
  if (name === 'hub') {
    // The rules for owners and conflicts use this name for the hub, so such a member would have the hub's rights.
    throw new QuorateError('INVALID_ARGUMENT', 'a member cannot have the name hub', {
      hint: 'Choose another one: --member NAME',
    });
  }
  const statement = { sql: registerSql, parameters: [name, databaseId, isoTime(nowMs), publication ?? null] };
  const { results, position } = await hub.transact([statement]).catch((error: unknown) => {
    throw registrationError(error, name);
  });
  if (results[0]?.rows.length !== 1) {
    throw new QuorateError('OVERLOADED', 'the hub has 63 members, which is the limit', {
      hint: 'Remove one that is gone, on the hub: quorate multi remove DATABASE MEMBER',
    });
  }
  return position;
}

function registrationError(error: unknown, name: string): unknown {
  if (!isQuorateError(error)) {
    return error;
  }
  if (error.code === 'SQL_ERROR') {
    return new QuorateError('WRONG_ROLE', 'the other database is not a hub yet', {
      cause: error,
      hint: 'Run this on its server first: quorate multi create DATABASE',
    });
  }
  if (error.code === 'CONSTRAINT_VIOLATION') {
    return nameTakenError(name, error);
  }
  return error;
}

function nameTakenError(name: string, cause?: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `the hub already has a member named ${name}`, {
    cause,
    hint: `If that member is gone, run this on the hub: quorate multi remove DATABASE ${name}. Otherwise add --member NAME.`,
  });
}

/**
 * Removes a member, and returns the position of the hub after that.
 * @param publication the one that the member has subscribed to
 */
export async function unregisterMember(hub: Writer, databaseId: Uint8Array, publication?: string): Promise<Position> {
  const sql = 'DELETE FROM quorate_members WHERE database_id = ? AND publication IS ?';
  return (await hub.transact([{ sql, parameters: [databaseId, publication ?? null] }])).position;
}
