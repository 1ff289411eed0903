/**
 * The stored format of a group in the coordinator, and its parsing. A group has these keys under `groups/DATABASE/`: `config` (members and
 * rules), `term` (written when a node acquires the primary role), `leader` (the primary and its lease or heartbeat) and `planned` (a
 * switchover in progress).
 */
import * as v from 'valibot';
import { QuorateError } from '../errors/interface.ts';
import type { CoordinatorEntry } from './coordinator.ts';
import type { GroupConfig, LeaderEntry, PlannedSwitch } from './types.ts';

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const textSchema = v.pipe(v.string(), v.maxLength(1_000));

/** Members rewrite the configuration of their group. The objects are loose to keep the fields of later versions. */
const memberSchema = v.looseObject({
  nodeId: textSchema,
  name: textSchema,
  host: textSchema,
  port: count,
  httpUrl: textSchema,
  zone: textSchema,
  priority: v.pipe(v.number(), v.safeInteger()),
  nofailover: v.boolean(),
  // The member's acknowledgements do not count, and it cannot become primary.
  nosync: v.boolean(),
  witness: v.boolean(),
  learner: v.boolean(),
  // Set on a learner that had a vote until its folder was rolled back.
  hasForgotten: v.optional(v.boolean()),
});

const ackLevelSchema = v.variant('kind', [
  v.looseObject({ kind: v.literal('async') }),
  v.looseObject({ kind: v.literal('sync'), acks: count }),
  v.looseObject({ kind: v.literal('quorum') }),
  v.looseObject({ kind: v.literal('bucket') }),
  v.looseObject({ kind: v.literal('applied'), acks: count }),
]);

const textsSchema = v.array(textSchema);

const clusterPlacementSchema = v.looseObject({
  copies: v.optional(count),
  repairAfterMs: v.optional(count),
  paused: v.optional(v.boolean()),
  drains: v.optional(v.record(textSchema, v.picklist(['primaries', 'copies']))),
});

const placementRuleSchema = v.looseObject({
  copies: v.optional(count),
  zones: v.optional(textsSchema),
  zonesChangedAtMs: v.optional(v.number()),
  pinnedNodes: v.optional(textsSchema),
  chosenPrimary: v.optional(textSchema),
});

/** The configuration of a group, as it is stored. */
export const groupConfigSchema = v.looseObject({
  database: textSchema,
  databaseId: textSchema,
  // Added to a revision of the coordinator to get a term.
  termBase: count,
  members: v.pipe(v.array(memberSchema), v.maxLength(100)),
  acks: v.looseObject({
    level: ackLevelSchema,
    // What writes do while too few members can acknowledge them.
    whenShort: v.picklist(['block', 'degrade']),
    degradeAfterMs: v.number(),
    timeoutMs: v.number(),
    hasBucket: v.optional(v.boolean()),
  }),
  failover: v.looseObject({ automatic: v.boolean(), maxLag: v.optional(count), leaseMs: count }),
  creator: v.optional(textSchema),
  pausedUntilMs: v.optional(v.number()),
  // Only in the group of `systemdb`: whether new databases get a group with the same members and rules.
  newDatabases: v.optional(v.boolean()),
  deleted: v.optional(v.boolean()),
  // Set when the group continues in another coordinator, with these values.
  moved: v.optional(v.object({ automatic: v.boolean(), termBase: count })),
  clusterPlacement: v.optional(clusterPlacementSchema),
  placement: v.optional(placementRuleSchema),
  linkedNodes: v.optional(textsSchema),
  backupTo: v.optional(v.string()),
  target: v.optional(v.looseObject({ joining: textsSchema, leaving: textsSchema, primary: v.optional(textSchema) })),
  released: v.optional(v.array(v.looseObject({ member: memberSchema, databaseId: textSchema, term: count }))),
});

/**
 * The `leader` entry of a primary that renews its role by rewriting it. `tipTxId` is the last transaction of its log, and `idleAt` its last
 * position if it has resigned because nobody uses the database.
 */
const heartbeatSchema = v.object({
  nodeId: textSchema,
  term: count,
  tipTxId: count,
  startTxId: v.optional(count),
  atMs: v.number(),
  count,
  resigned: v.boolean(),
  idleAt: v.optional(v.object({ term: count, txId: count })),
  predecessor: v.optional(
    v.object({ nodeId: textSchema, term: count, tipTxId: count, startTxId: v.optional(count), isFinal: v.boolean() }),
  ),
});

/**
 * The entry of a primary with a node lease. It has no `count`, so that earlier versions refuse it: they would see no heartbeats, and
 * replace a primary whose lease holds. The commit that acquires a role cannot know its own revision, so it stores `termBase`, to which
 * that revision is added; later commits store `term`.
 */
const nodeLeaseEntrySchema = v.object({
  nodeId: textSchema,
  lease: v.object({ leaseMs: count, epoch: count }),
  term: v.optional(count),
  termBase: v.optional(count, 0),
  tipTxId: count,
  atMs: v.number(),
});

export type NodeLeaseEntry = v.InferInput<typeof nodeLeaseEntrySchema>;

const leaderSchema = v.union([nodeLeaseEntrySchema, heartbeatSchema]);
const plannedSwitchSchema = v.object({
  from: textSchema,
  to: textSchema,
  txId: count,
  untilMs: v.number(),
  reason: v.optional(textSchema),
});

/** State of one group in the coordinator, at one revision. */
export interface GroupState {
  readonly config: GroupConfig | undefined;
  /** Absent until a new primary has written it. */
  readonly leader: LeaderEntry | undefined;
  /** The switchover in progress, if any. */
  readonly planned: PlannedSwitch | undefined;
  /** When each entry was last changed; 0 if it does not exist. */
  readonly revisions: Readonly<Record<StateKey, number>>;
}

export const groupsPrefix = 'groups/';

/** The last parts of the keys that a `GroupState` has revisions of. */
export const stateKeys = ['config', 'leader', 'term', 'planned'] as const;
export type StateKey = (typeof stateKeys)[number];

/**
 * Key that marks the database of the group as deleted, together with the field in the configuration. Members of the first versions
 * drop the field when they rewrite the configuration, and do not know the key.
 */
export const deletionMarkKey = 'deleted';

/** Key of the group's latest elections. */
export const journalKey = 'journal';

/** The entries of one group, by the last parts of their keys. */
export type GroupEntries = ReadonlyMap<string, CoordinatorEntry>;

/** Splits a key under `groupsPrefix`. */
export function splitGroupKey(key: string): { readonly database: string; readonly name: string } {
  const slash = key.lastIndexOf('/');
  return { database: key.slice(groupsPrefix.length, slash), name: key.slice(slash + 1) };
}

/** @throws QuorateError DATABASE_CORRUPT for an unreadable value */
export function groupStateOf(entries: GroupEntries): GroupState {
  const revision = (name: string) => entries.get(name)?.changedRevision ?? 0;
  const config = parseOnce(groupConfigSchema, entries.get('config'));
  // A mark that is older than the group belongs to a previous group of the same name.
  const deleted = revision(deletionMarkKey) > (entries.get('config')?.createdRevision ?? Infinity);
  return {
    config: config && deleted ? { ...config, deleted } : config,
    leader: leaderOf(entries.get('leader')),
    planned: parseOnce(plannedSwitchSchema, entries.get('planned')),
    revisions: {
      config: revision('config'),
      leader: revision('leader'),
      term: revision('term'),
      planned: revision('planned'),
    },
  };
}

function leaderOf(entry: CoordinatorEntry | undefined): LeaderEntry | undefined {
  if (entry === undefined) {
    return undefined;
  }
  const stored = parseEntry(leaderSchema, entry);
  if (!('lease' in stored)) {
    return stored;
  }
  const { termBase, term = termBase + entry.changedRevision, ...rest } = stored;
  return { ...rest, term, count: 0, resigned: false };
}

/** Each heartbeat changes one entry of a group; the others need not be parsed again. */
const parsedValues = new WeakMap<CoordinatorEntry, unknown>();

function parseOnce<T extends v.GenericSchema>(
  schema: T,
  entry: CoordinatorEntry | undefined,
): v.InferOutput<T> | undefined {
  if (entry !== undefined && !parsedValues.has(entry)) {
    parsedValues.set(entry, parseEntry(schema, entry));
  }
  return entry && (parsedValues.get(entry) as v.InferOutput<T>);
}

/** @throws QuorateError DATABASE_CORRUPT */
export function parseEntry<T extends v.GenericSchema>(schema: T, entry: CoordinatorEntry): v.InferOutput<T> {
  try {
    return v.parse(schema, JSON.parse(entry.value));
  } catch (cause) {
    throw new QuorateError(
      'DATABASE_CORRUPT',
      `invalid entry ${entry.key} in the coordinator: ${(cause as Error).message}`,
      {
        cause,
        hint: 'A newer version may have written it. Run the same version of Quorate on all members.',
      },
    );
  }
}
