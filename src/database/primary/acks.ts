/** Translates acknowledgement levels (async, sync, quorum, applied, bucket) into numbers of replicas, and compares those with their positions. */
import { isDeepStrictEqual } from 'node:util';
import { QuorateError } from '../../errors/interface.ts';
import type { AckLevel, AckSettings } from '../types.ts';

/**
 * An acknowledgement level in numbers: how many replicas must have a transaction on disk before it commits, and how many must
 * have applied it before the client gets its answer.
 */
export interface AckRule {
  readonly durable: number;
  readonly applied: number;
  /** Whether the bucket must have it before it commits. */
  readonly needsUpload?: boolean;
}

/**
 * Lowers the requirements of a waiting transaction to those of the database, separately for `durable` and `applied`. If the bucket has
 * taken the place of its replicas, it waits for that instead (I1).
 */
export function weakerAckRule(waiting: AckRule, database: AckRule): AckRule {
  const durable = Math.min(waiting.durable, database.durable);
  const applied = Math.min(waiting.applied, database.applied);
  const needsUpload = waiting.needsUpload || (database.needsUpload && durable < waiting.durable);
  return needsUpload ? { durable, applied, needsUpload } : { durable, applied };
}

/**
 * The most that waiting transactions need after a change of the settings. Members also change without an operator, so that alone lowers a
 * transaction's own level only as far as the remaining members or the new rule of the database require.
 */
export function maxAckRuleAfter(before: AckSettings, after: AckSettings): AckRule {
  const rule = databaseAckRule(after);
  if (!changesOnlyMembers(before, after)) {
    return rule;
  }
  if (rule.durable < databaseAckRule(before).durable) {
    return { ...rule, applied: rule.durable };
  }
  const replicas = Math.max(rule.durable, after.members.length);
  return { durable: replicas, applied: replicas, needsUpload: after.hasBucket === true };
}

function changesOnlyMembers(before: AckSettings, after: AckSettings): boolean {
  // The only member of a group has the level `async` or `bucket` in place of `quorum`, until a second one joins.
  const wasAlone = before.members.length === 0 && databaseAckRule(before).durable === 0;
  const getsFirstReplica = wasAlone && after.level.kind === 'quorum';
  const level = getsFirstReplica ? after.level : before.level;
  return isDeepStrictEqual({ ...before, members: after.members, level }, after);
}

/**
 * The rule of a transaction that has not started when the settings change. It can be stricter than before: the next election assumes that
 * each later write has reached the new quorum (I1).
 * @param maxRule the result of `maxAckRuleAfter`
 */
export function queuedAckRuleAfter(
  { acks, ackLevel }: { readonly acks: AckRule; readonly ackLevel?: AckLevel | undefined },
  settings: AckSettings,
  maxRule: AckRule,
): AckRule {
  if (ackLevel === undefined) {
    return databaseAckRule(settings);
  }
  const dependsOnMembers = ackLevel.kind === 'quorum' && settings.members.length > 0;
  return weakerAckRule(dependsOnMembers ? ackRuleOf(ackLevel, settings.members, settings) : acks, maxRule);
}

function databaseAckRule(settings: AckSettings): AckRule {
  return ackRuleOf(settings.level, settings.members, settings);
}

const bucketRule: AckRule = { durable: 0, applied: 0, needsUpload: true };

export const asyncRule: AckRule = { durable: 0, applied: 0 };

export const defaultAckSettings: AckSettings = {
  level: { kind: 'async' },
  members: [],
  // While too few replicas acknowledge, writes wait instead of falling back to `async`.
  whenShort: 'block',
  degradeAfterMs: 10_000,
  timeoutMs: 30_000,
};

/**
 * The rule for a level.
 * @param members names of the replicas whose acknowledgements count; empty for all
 * @throws QuorateError INVALID_ARGUMENT when the level needs more replicas than are named, or a bucket that the database lacks
 */
export function ackRuleOf(
  level: AckLevel,
  members: readonly string[],
  { hasBucket = false }: Pick<AckSettings, 'hasBucket'> = {},
): AckRule {
  if (hasBucket && (level.kind === 'bucket' || (level.kind === 'quorum' && members.length === 0))) {
    return bucketRule;
  }
  const rule = requiredReplicas(level, members.length);
  if (members.length > 0 && rule.durable > members.length) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `writes need acknowledgements of ${rule.durable} replicas, but only ${members.length} are named`,
      {
        hint: 'Add replicas with --replication-sync-members, or require fewer acknowledgements.',
      },
    );
  }
  return rule;
}

/** @throws QuorateError INVALID_ARGUMENT when the level needs more replicas than are named */
export function checkAckSettings(settings: AckSettings): void {
  databaseAckRule(settings);
}

function requiredReplicas(level: AckLevel, replicaCount: number): AckRule {
  switch (level.kind) {
    case 'async':
      return asyncRule;
    case 'sync':
      return { durable: level.acks, applied: 0 };
    case 'applied':
      return { durable: level.acks, applied: level.acks };
    case 'bucket':
      throw new QuorateError('INVALID_ARGUMENT', 'level bucket needs a database whose primary is elected in a bucket', {
        hint: 'Start the server with --backup-to and --coordinator bucket: see docs/bucket.md.',
      });
    case 'quorum':
      if (replicaCount === 0) {
        throw new QuorateError('INVALID_ARGUMENT', 'level quorum needs the names of the replicas', {
          hint: 'Set --replication-sync-members to their names, or set a number of replicas with --replication-sync-acks.',
        });
      }
      // Together with the primary, these are a majority of the group.
      return { durable: Math.floor((replicaCount + 1) / 2), applied: 0 };
  }
}

/** `count` replicas must have everything up to `txId`; 0 replicas need nothing. */
export interface AckGoal {
  readonly count: number;
  readonly txId: number;
}

/** What the writer waits for now. */
export interface AckTarget {
  readonly durable: AckGoal;
  readonly applied: AckGoal;
  /** The bucket must have everything up to this transaction. */
  readonly uploadTxId?: number;
}

export const noAckGoal: AckGoal = { count: 0, txId: 0 };

/** Positions of the replicas whose acknowledgements count, the highest first. */
export interface AckState {
  readonly durable: readonly number[];
  readonly applied: readonly number[];
}

/** The transaction up to which at least `count` replicas have everything. */
export function txIdReachedBy(positions: readonly number[], count: number): number {
  return count === 0 ? Number.MAX_SAFE_INTEGER : (positions[count - 1] ?? 0);
}
