/**
 * Converts groups, their members, and the positions and views (role and known primary) that members report, between the types of the
 * `cluster` layer and their gRPC messages.
 */
import type { GroupAcks, GroupConfig, GroupMember, MemberPosition, MemberView } from '../../../cluster/interface.ts';
import { computeQuorumSizes } from '../../../cluster/interface.ts';
import { defaultAckSettings } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { decodeAckLevel } from '../settings/follow-settings.ts';
import { version, versions } from '../settings/version.ts';

/** Encodes a group for users and other nodes. */
export function toWireGroup(
  config: GroupConfig,
  primary: { readonly member: Pick<GroupMember, 'nodeId'>; readonly term: number } | undefined,
  { idle = false } = {},
): wire.Group {
  const {
    database,
    databaseId,
    members,
    acks,
    failover,
    pausedUntilMs = 0,
    // Whether databases that are created later inherit the members and rules of this group.
    newDatabases = false,
    deleted = false,
  } = config;
  // Of the `dataMembers` whose acknowledgements count, a write needs `holders`. An election needs `answers` with data, and `votes` in all.
  const { dataMembers, holders, answers, votes } = computeQuorumSizes(config);
  return {
    database,
    databaseId,
    members: members.map((member) => ({ ...member })),
    acks: wireAcks(acks),
    automatic: failover.automatic,
    maxLag: failover.maxLag,
    leaseMs: failover.leaseMs,
    pausedUntilMs,
    leader: primary?.member.nodeId ?? '',
    term: primary?.term ?? 0,
    dataMembers,
    holders,
    answers: Math.max(answers, votes),
    newDatabases,
    idle,
    deleted,
  };
}

function wireAcks({ level, whenShort, degradeAfterMs, timeoutMs, hasBucket }: GroupAcks): wire.GroupAcks {
  const acks = 'acks' in level ? level.acks : 0;
  return { level: level.kind, acks, whenShort, degradeAfterMs, timeoutMs, ...(hasBucket && { hasBucket }) };
}

/** The rules of a group that a node has described. */
export function fromWireAcks(acks: wire.GroupAcks | undefined): GroupAcks {
  return { ...mergeGroupAcks(acks), hasBucket: acks?.hasBucket };
}

/** Merges the requested settings into the current ones. @throws QuorateError INVALID_ARGUMENT */
export function mergeGroupAcks(requested: wire.GroupAcks | undefined, before?: GroupAcks): GroupAcks {
  const { level, whenShort, degradeAfterMs, timeoutMs } = before ?? {
    ...defaultAckSettings,
    level: { kind: 'quorum' },
  };
  if (requested === undefined) {
    return { level, whenShort, degradeAfterMs, timeoutMs };
  }
  // Empty and 0 keep the current value of a field.
  if (requested.whenShort !== '' && requested.whenShort !== 'block' && requested.whenShort !== 'degrade') {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `invalid policy for missing replicas: ${JSON.stringify(requested.whenShort)}; use block or degrade`,
    );
  }
  return {
    level: decodeAckLevel(requested) ?? level,
    whenShort: requested.whenShort === '' ? whenShort : requested.whenShort,
    degradeAfterMs: requested.degradeAfterMs || degradeAfterMs,
    timeoutMs: requested.timeoutMs || timeoutMs,
  };
}

export function fromWireMember(member: wire.GroupMember): GroupMember {
  const { nodeId, name, host, port, httpUrl, zone, priority, nofailover, nosync, witness, learner } = member;
  return { nodeId, name, host, port, httpUrl, zone, priority, nofailover, nosync, witness, learner };
}

export function toWirePosition({
  promisedTerm,
  durable,
  committedTxId,
  appliedTxId,
}: MemberPosition): wire.MemberPosition {
  return { promisedTerm, durable: { ...durable, hash: Buffer.alloc(0) }, committedTxId, appliedTxId };
}

export function fromWirePosition({
  promisedTerm,
  durable,
  committedTxId,
  appliedTxId,
}: wire.MemberPosition): MemberPosition {
  const { txId = 0, term = 0 } = durable ?? {};
  return { promisedTerm, durable: { txId, term }, committedTxId, appliedTxId };
}

export function toWireView(
  { nodeId, role, position, primaryContact, validLeadership, unusedMs, mayResume }: MemberView,
  local: Pick<wire.MemberView, 'quorum' | 'lagMs' | 'diskFull' | 'firstTxId'>,
): wire.MemberView {
  return {
    nodeId,
    role,
    position: position && toWirePosition(position),
    heardTerm: primaryContact?.term ?? 0,
    heardAgeMs: primaryContact?.ageMs ?? 0,
    leadsTerm: validLeadership?.term ?? 0,
    version,
    versions,
    quorum: local.quorum,
    lagMs: local.lagMs,
    unusedMs,
    mayResume,
    diskFull: local.diskFull,
    firstTxId: local.firstTxId,
  };
}

export function fromWireView(view: wire.MemberView): MemberView {
  const { nodeId, role, position, heardTerm, heardAgeMs, leadsTerm, unusedMs } = view;
  return {
    nodeId,
    role: role === 'primary' || role === 'witness' ? role : 'replica',
    position: position && fromWirePosition(position),
    firstTxId: view.firstTxId,
    primaryContact: heardTerm === 0 ? undefined : { term: heardTerm, ageMs: heardAgeMs },
    validLeadership: leadsTerm === 0 ? undefined : { term: leadsTerm },
    unusedMs,
  };
}
