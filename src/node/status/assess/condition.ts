/**
 * Reduces the status of one database to its most serious problem and a remedy. The checks run in order of severity, and the first match
 * wins.
 */
import type { ConsumerHold, DatabaseStatus, ErrorInfo, ReplicatorStatus } from '../../../proto/interface.ts';
import { isLedFromBucket } from '../../topology/peers/group-forecast.ts';
import { findUnreachableQuorumMembers } from '../../topology/peers/group-health.ts';
import { isBlockedByQuorum, isReplicationStuck } from './failures.ts';
import {
  failoverAdvice,
  type GroupWithForecast,
  runningNodeAdvice,
  unreachableNodesAdvice,
  writesAdvice,
} from './group-advice.ts';
import {
  backupProblem,
  bytesText,
  differingCopiesText,
  rowCopyProgressText,
  snapshotTransferText,
} from './status-words.ts';

/** Databases with a higher severity are listed first. */
export const severities = { broken: 3, atRisk: 2, busy: 1, fine: 0 } as const;

/** The condition of a database, in a few words. */
export interface Condition {
  readonly severity: (typeof severities)[keyof typeof severities];
  readonly text: string;
  /** What to do; empty if nothing. */
  readonly hint: string;
}

/** A condition whose severity follows from the check that has found it. */
type UnratedCondition = Omit<Condition, 'severity'>;

/** States of a replica that replicates as it should. */
const workingReplicaStates: ReadonlySet<string> = new Set(['streaming', 'idle', 'scheduled', 'refreshing']);

/**
 * Rates a database as broken, at risk, busy or fine.
 * @param group its group, with a forecast of whether it accepts writes now and after the loss of a member
 */
export function conditionOf(status: DatabaseStatus, group?: GroupWithForecast): Condition {
  const broken = failureOf(status, group);
  if (broken !== undefined) {
    return { severity: severities.broken, ...broken };
  }
  const risk = riskOf(status, group);
  if (risk !== undefined) {
    return { severity: severities.atRisk, ...risk };
  }
  const { state, replicator } = status;
  const busy = (text: string): Condition => ({ severity: severities.busy, text, hint: '' });
  if (replicator?.snapshot !== undefined) {
    const { receivedBytes, sizeBytes } = replicator.snapshot;
    const percent = Math.floor((100 * receivedBytes) / Math.max(1, sizeBytes));
    return busy(`${snapshotTransferText(replicator)}: ${percent} %`);
  }
  if (status.publication?.progress !== undefined) {
    return busy(rowCopyProgressText(status.publication.progress));
  }
  const text = state === 'open' ? 'ok' : state;
  return state === 'opening' || state === 'importing' ? busy(text) : { severity: severities.fine, text, hint: '' };
}

/** Why clients cannot write to a database through this node; empty if they can, as far as it knows. */
export function writesProblemOf(status: DatabaseStatus, group?: GroupWithForecast): string {
  const { role, state, lastError, quorum, inGroup, replicator } = status;
  if (lastError !== undefined && (role === 'primary' || state === 'failed')) {
    return errorText(lastError);
  }
  if (quorum !== undefined && isBlockedByQuorum(status)) {
    return `too few replicas; missing: ${quorum.missing.join(', ')}`;
  }
  if (group === undefined && inGroup && role === 'replica' && state === 'open' && replicator === undefined) {
    return 'this node knows no primary of the group';
  }
  return group?.forecast.writesProblem ?? '';
}

function failureOf(status: DatabaseStatus, group: GroupWithForecast | undefined): UnratedCondition | undefined {
  const { database, otherPrimary, lastError, replicator, multi, differences } = status;
  if (lastError !== undefined) {
    return errorCondition(lastError);
  }
  if (otherPrimary !== undefined) {
    const hint = `See how to end that: quorate status ${database}`;
    return { text: `TWO PRIMARIES: ${otherPrimary} writes, too; see: quorate status ${database}`, hint };
  }
  if (multi?.state === 'refused' && multi.lastError !== undefined) {
    return errorCondition(multi.lastError);
  }
  if (replicator !== undefined && isReplicationStuck(replicator)) {
    return replicator.lastError === undefined
      ? { text: replicator.state, hint: '' }
      : errorCondition(replicator.lastError);
  }
  if (differences !== undefined) {
    const names = differingCopiesText(differences);
    return { text: `COPIES DIFFER: ${names}; see: quorate status ${database}`, hint: differences.hint };
  }
  const problem = writesProblemOf(status, group);
  if (problem !== '') {
    const hint = group === undefined ? adviceWithoutGroup(status) : writesAdvice(group);
    return { text: `NO WRITES: ${problem}`, hint };
  }
  return consumerFailureOf(status);
}

function adviceWithoutGroup({ database, inGroup, role }: DatabaseStatus): string {
  return inGroup && role === 'replica'
    ? `If the cluster has deleted it, run on this node: quorate database discard ${database}`
    : 'Start the missing nodes.';
}

function consumerFailureOf(status: DatabaseStatus): UnratedCondition | undefined {
  const command = `quorate consumer list ${status.database}`;
  const lost = consumersOf(status).filter((consumer) => consumer.lost);
  if (lost.length > 0) {
    return { text: `LOST CHANGES: ${namesOf(lost)} must start again`, hint: `See them: ${command}` };
  }
  const failed = consumersOf(status).filter(({ failure }) => failure !== undefined);
  if (failed.length > 0) {
    return { text: `STREAM ENDED: ${namesOf(failed)} cannot continue`, hint: `See why, and what to do: ${command}` };
  }
  const blocked = consumersOf(status).filter((consumer) => consumer.blocked !== undefined);
  return blocked.length === 0
    ? undefined
    : {
        text: `DELIVERY BLOCKED: ${namesOf(blocked)} cannot deliver`,
        hint: `Repair the receiver. See its error: ${command}`,
      };
}

/** A consumer is reported once it is behind by this share of the maximum size of the log. */
const consumerLagWarningShare = 0.75;

/** Named consumers whose log this node keeps. A replica can have a shorter log, because they can continue on its primary. */
function consumersOf({ role, storage }: DatabaseStatus): readonly ConsumerHold[] {
  return role === 'primary' ? (storage?.consumers ?? []) : [];
}

function namesOf(consumers: readonly ConsumerHold[]): string {
  return `${consumers.length === 1 ? 'consumer' : 'consumers'} ${consumers.map(({ name }) => name).join(', ')}`;
}

function consumerRiskText(status: DatabaseStatus): string {
  const { retentionMaxBytes = 0 } = status.storage ?? {};
  const late = consumersOf(status).filter(
    ({ behindBytes }) => behindBytes >= consumerLagWarningShare * retentionMaxBytes,
  );
  return late.length === 0
    ? ''
    : `${namesOf(late)} will lose changes when the log exceeds ${bytesText(retentionMaxBytes)}`;
}

/** Why a multi-primary member cannot pull the rows of its hub, or a publication those of its source. */
function sourceErrorOf({ multi, publication }: DatabaseStatus): ErrorInfo | undefined {
  return multi?.lastError ?? publication?.lastError;
}

function replicationRiskOf({ state, reason, snapshot, lastError }: ReplicatorStatus): UnratedCondition | undefined {
  if (state === 'idle' && reason !== '') {
    return { text: `idle, and its upstream cannot be reached: ${reason}`, hint: '' };
  }
  if (workingReplicaStates.has(state) || snapshot !== undefined) {
    return undefined;
  }
  return lastError === undefined
    ? { text: state, hint: '' }
    : { text: `${state}: ${errorText(lastError)}`, hint: lastError.hint };
}

function groupRiskOf(group: GroupWithForecast): UnratedCondition | undefined {
  const problem = group.forecast.failoverProblem;
  // One machine with a bucket is a complete setup: its successor is started when it has failed.
  if (problem !== '' && !(isLedFromBucket(group) && group.members.length === 1)) {
    return { text: `NO FAILOVER: ${problem}`, hint: failoverAdvice(group) };
  }
  // These unreachable members raise `holders`, the number of members that must have a write before it is acknowledged.
  const { names = [], holders, dataMembers } = findUnreachableQuorumMembers(group) ?? {};
  const verb = names.length === 1 ? 'counts' : 'count';
  return names.length === 0
    ? undefined
    : {
        text: `writes need ${holders} of ${dataMembers} members: ${names.join(', ')} still ${verb}`,
        // `removal` says by which command a lost node is removed, and whether that needs force.
        hint: runningNodeAdvice(group) ?? unreachableNodesAdvice(names, group.removal),
      };
}

function isReplicaWithoutUpstream({ role, state, replicator, inGroup }: DatabaseStatus): boolean {
  return role === 'replica' && replicator === undefined && (state === 'open' || (state === 'idle' && inGroup === true));
}

/** For a replica that follows nobody, and of whose group this node knows nothing. */
function upstreamRiskOf({ database, state, inGroup, replication }: DatabaseStatus): UnratedCondition {
  if (inGroup) {
    return { text: `${state}, and this node knows no primary of the group`, hint: '' };
  }
  if (replication === undefined) {
    const command = `quorate group join ${database}`;
    return { text: `NO UPSTREAM: it gets no new data; to rejoin its group: ${command}`, hint: command };
  }
  // A former primary knows its successor, but has no login there.
  const login = replication.primaryUsername
    ? ''
    : ' --replication-primary-username USER --replication-primary-password-file FILE';
  const command = `quorate database update ${database} --replication-enabled${login}`;
  return {
    text: `NOT FOLLOWING: it gets no new data; to follow ${replication.primaryHost}: ${command}`,
    hint: command,
  };
}

function hubRiskOf({ lastError, pendingTransactions }: NonNullable<DatabaseStatus['multi']>): UnratedCondition {
  // The hub has answered that it cannot merge.
  return lastError?.code === 'DISK_FULL'
    ? errorCondition(lastError)
    : { text: `HUB UNREACHABLE: ${pendingTransactions} transactions are only here`, hint: '' };
}

function riskOf(status: DatabaseStatus, group: GroupWithForecast | undefined): UnratedCondition | undefined {
  const { database, role, replicator, ackStatus, replicas, storage, multi, publication } = status;
  const replicationRisk = replicator === undefined ? undefined : replicationRiskOf(replicator);
  if (replicationRisk !== undefined) {
    return replicationRisk;
  }
  if (group === undefined && isReplicaWithoutUpstream(status)) {
    return upstreamRiskOf(status);
  }
  if (multi?.state === 'unreachable') {
    return hubRiskOf(multi);
  }
  const sourceError = sourceErrorOf(status);
  if (sourceError !== undefined) {
    return errorCondition(sourceError);
  }
  if (ackStatus === 'degraded') {
    return { text: 'too few replicas acknowledge: writes do not wait for them', hint: `quorate status ${database}` };
  }
  const groupRisk = group === undefined ? undefined : groupRiskOf(group);
  if (groupRisk !== undefined) {
    return groupRisk;
  }
  const late = backupProblem(status);
  if (late !== '') {
    return { text: late, hint: 'quorate backup status' };
  }
  const consumers = consumerRiskText(status);
  if (consumers !== '') {
    return { text: consumers, hint: `See them: quorate consumer list ${database}` };
  }
  // Missing replicas of a publication are no risk, because its source has all of its rows too.
  // `holds` lists the replicas for which the log is kept, connected or not.
  const holds = publication?.source ? [] : (storage?.holds ?? []);
  // A server can have several replicas, so its name can occur more than once.
  const knownReplicaNames = new Set(holds.map(({ replicaName }) => replicaName));
  const [first] = knownReplicaNames;
  return role === 'primary' && replicas.length === 0 && first !== undefined
    ? {
        text: `no replica is connected; missing: ${[...knownReplicaNames].join(', ')}`,
        hint: `Start it. If it is gone for good: quorate database forget-replica ${database} ${first}`,
      }
    : undefined;
}

function errorCondition(error: ErrorInfo): UnratedCondition {
  return { text: errorText(error), hint: error.hint };
}

function errorText({ code, message }: ErrorInfo): string {
  return `${code}: ${message}`;
}
