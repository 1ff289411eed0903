/**
 * How a node whose coordinator is a bucket gives up its primary roles. It pauses writes, uploads the rest, records that the bucket is
 * complete, and ends its lease, so that another node takes over at once, also one with an empty disk. The memberships go on, and forward
 * the remaining writes.
 */
import {
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  mayLeadFromBucket,
  type PrimaryTerm,
} from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { alertFields, answerInTime, holdsInTime, mapConcurrently } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { type LedDatabase, ledDatabases, resignFromAll } from '../../topology/groups/resignation.ts';
import type { BucketContext } from './bucket-context.ts';
import { maxPreparedDatabases } from './election-preparation.ts';

/** Milliseconds for an open transaction to end, and then for the last uploads. */
const pauseLimitMs = 2_000;
const uploadLimitMs = 5_000;

/** Milliseconds for a running election to end. */
const electionLimitMs = 2_000;

/** How long the last writes may take to get their answers after the upload, and how often that is checked, in milliseconds. */
const answerPolling = { limitMs: 200, tickMs: 2 } as const;

/** Number of groups that are changed at the same time. Their commits share a few objects. */
const maxConcurrentCommits = 500;
const maxRecordingAttempts = 3;

/** Milliseconds for which this node waits until another one has read the change. */
const hintLimitMs = 300;

/** Milliseconds for which this node goes on writing while the elections of its successor are prepared. */
const preparationLimitMs = 2_000;

/** Number of databases whose uploads are merged at a time. */
const maxConcurrentMerges = 16;

/** The databases whose writes a handover has paused itself, and those whose whole log the bucket has. */
interface LastUploads {
  readonly paused: ReadonlySet<string>;
  readonly uploaded: ReadonlySet<string>;
}

/** Hands over for good, because this node stops. Failures are logged: the others then wait for the lease to expire, as after a crash. */
export async function handOver(context: BucketContext): Promise<void> {
  const { memberships, coordination, peers } = context;
  const successors = [...memberships.values()].some(({ isLeading }) => isLeading) ? await currentOthers(context) : [];
  const prepare = () => Promise.allSettled(successors.map((node) => peers.prepareTakeOver(node, preparationLimitMs)));
  const open = openLedDatabases(context);
  await (open.length > maxPreparedDatabases ? mergeUploads(context, open) : prepare());
  const { uploaded } = await uploadAll(context);
  // The successors read the last uploads while this node ends its lease, which takes as many round trips.
  void prepare();
  await giveUpRoles(context, uploaded, () => coordination.releaseLeases());
  await tellOthers(context);
}

/**
 * Hands over, and remains a member that can be elected again.
 * @param onWithdrawn called when this node has stopped committing, before others can see that
 * @throws QuorateError BACKUP_UNAVAILABLE; this node then continues as the primary
 */
export async function handOverAndStay(context: BucketContext, onWithdrawn: () => void): Promise<void> {
  const { coordination, local } = context;
  const { paused, uploaded } = await uploadAll(context);
  const incomplete = openLedDatabases(context).find((name) => !uploaded.has(name));
  if (incomplete !== undefined) {
    await Promise.allSettled([...paused].map(async (name) => local(name).resumeWrites()));
    throw new QuorateError('BACKUP_UNAVAILABLE', `the bucket does not have the last writes of ${incomplete}`);
  }
  await giveUpRoles(context, uploaded, () => coordination.releaseEpochs(), onWithdrawn);
  coordination.isHandingOver = false;
}

/** Uploads what the bucket lacks, while writes go on. Never fails. */
export async function flushAll(context: BucketContext): Promise<void> {
  await Promise.allSettled(openLedDatabases(context).map((name) => context.local(name).uploadLog(uploadLimitMs)));
}

function openLedDatabases(context: BucketContext): string[] {
  return ledDatabases(context)
    .map(({ name }) => name)
    .filter((name) => context.databases.find(name)?.openDatabase !== undefined);
}

/**
 * Each election reads the unmerged uploads of its database, and a successor can read only those of a few databases beforehand. This node
 * usually has them in memory, so it merges them at less cost, as far as the time allows.
 */
async function mergeUploads({ databases, runtime }: BucketContext, names: readonly string[]): Promise<void> {
  let isOver = false;
  const merges = mapConcurrently(names, maxConcurrentMerges, async (name) => {
    if (!isOver) {
      await databases.find(name)?.backup.bucket.uploader?.mergeUploads();
    }
  });
  await answerInTime(runtime.timers, preparationLimitMs, 'the merges', merges).catch(() => {});
  isOver = true;
}

/** Pauses writes, and uploads what the bucket lacks. */
async function uploadAll(context: BucketContext): Promise<LastUploads> {
  await awaitGroupChanges(context);
  const paused = new Set<string>();
  const uploaded = new Set<string>();
  const upload = async ({ name }: LedDatabase) => {
    if ((await awaitElection(context, name)) && (await uploadRest(context, name, () => paused.add(name)))) {
      uploaded.add(name);
    }
  };
  await Promise.all(ledDatabases(context).map(upload));
  return { paused, uploaded };
}

/** The promotion of a learner that is on its way would otherwise add a second voter after the bucket was found to be complete. */
async function awaitGroupChanges({ memberships, runtime }: BucketContext): Promise<void> {
  const led = [...memberships.values()].filter(({ term, config }) => term && config?.acks.level.kind === 'quorum');
  const changes = Promise.all(led.map((membership) => membership.runExclusive(async () => {})));
  await answerInTime(runtime.timers, pauseLimitMs, 'a change of a group', changes).catch(() => {});
}

/** Returns whether this node leads. A candidate has its term before that, and cannot upload yet what an earlier term has left in its log. */
async function awaitElection({ memberships, runtime }: BucketContext, name: string): Promise<boolean> {
  const membership = memberships.get(name);
  if (membership !== undefined && !membership.primary?.isSelf) {
    const election = membership.runExclusive(async () => {});
    await answerInTime(runtime.timers, electionLimitMs, 'an election', election).catch(() => {});
  }
  return membership?.primary?.isSelf === true;
}

async function giveUpRoles(
  context: BucketContext,
  uploaded: ReadonlySet<string>,
  release: () => Promise<void>,
  onWithdrawn = () => {},
): Promise<void> {
  await resignFromAll(context, {
    release,
    onWithdrawn: async (led) => {
      onWithdrawn();
      // A change of the group that has ended meanwhile may have let further writes in.
      const complete = led.filter(({ name }) => uploaded.has(name) && hasUploadedAll(context, name));
      await mapConcurrently(complete, maxConcurrentCommits, ({ name, term }) => recordCompletion(context, name, term));
    },
  });
}

/** Returns whether the bucket has the whole log of a database. It has that of an idle one. */
async function uploadRest(context: BucketContext, name: string, onPaused: () => void): Promise<boolean> {
  const { databases, local, runtime } = context;
  const managed = databases.find(name);
  const database = managed?.openDatabase;
  if (database === undefined) {
    return managed?.keepsTerm === true;
  }
  try {
    // The pause fails if a change of the group has one already, or if a transaction stays open.
    const pausedTxId = await local(name)
      .pauseWrites(pauseLimitMs, 'logged')
      .catch(() => undefined);
    if (pausedTxId !== undefined) {
      onPaused();
    }
    const txId = pausedTxId ?? database.positions().tip;
    await local(name).uploadLog(uploadLimitMs);
    await holdsInTime(runtime, answerPolling, () => database.positions().commit >= txId);
    // The writer answers its clients before it handles this call, and they are answered only while the lease lasts.
    await database.source.bytesAt(txId);
    return true;
  } catch (error) {
    const { code, message } = asQuorateError(error);
    const hint = `The bucket may lack the last writes of ${name}, so keep this data directory: ${message}`;
    runtime.logger.warn(
      { ...alertFields, database: name, code, error: message, hint },
      'could not upload the rest before a handover',
    );
    return false;
  }
}

function hasUploadedAll({ databases }: BucketContext, name: string): boolean {
  const managed = databases.find(name);
  const database = managed?.openDatabase;
  const { savedTxId = 0 } = managed?.backup.bucket.uploader ?? {};
  return database === undefined ? managed?.keepsTerm === true : savedTxId >= database.positions().tip;
}

/** Leaves one voter in a group, which says that the bucket has all writes. The others may be stopping, too, and lose their disks. */
async function recordCompletion(context: BucketContext, name: string, term: PrimaryTerm): Promise<void> {
  const { coordination, runtime } = context;
  const store = coordination.storeOf(name);
  for (let attempt = 1; ; attempt += 1) {
    try {
      const state = attempt === 1 ? coordination.map.group(name) : await store.read();
      const { config } = state;
      const next = config && !mayLeadFromBucket(config) ? withOneOtherVoter(context, config) : undefined;
      const isUseful = next !== undefined && mayLeadFromBucket(next);
      return isUseful ? await store.configureAsPrimary(term.acquiredRevision, state, next) : undefined;
    } catch (error) {
      const { code, message } = asQuorateError(error);
      // That is also the code if a member has joined or got its vote meanwhile.
      if (code !== 'LEASE_LOST' || attempt === maxRecordingAttempts) {
        return runtime.logger.warn(
          { database: name, code, error: message },
          'could not record that the bucket is complete',
        );
      }
    }
  }
}

function withOneOtherVoter({ identity }: BucketContext, config: GroupConfig): GroupConfig {
  const kept = config.members.find((member) => member.nodeId !== identity.nodeId && countsForAcks(member));
  const members = config.members.map((one) => (one !== kept && countsForAcks(one) ? { ...one, learner: true } : one));
  return { ...config, members };
}

/** A bucket has no watch. A node that is asked to take over reads the coordinator first, whatever it answers. */
async function tellOthers(context: BucketContext): Promise<void> {
  const { peers, runtime } = context;
  const calls = Promise.allSettled(runningOthers(context).map((member) => peers.takeOver(member, systemDatabaseName)));
  await answerInTime(runtime.timers, hintLimitMs, 'the answer of a node', calls).catch(() => {});
}

function runningOthers({ coordination, identity }: BucketContext): GroupMember[] {
  const members = coordination.map.group(systemDatabaseName).config?.members ?? [];
  return members.filter(({ nodeId }) => nodeId !== identity.nodeId && coordination.monitor.isAlive(nodeId));
}

/** A node that was alone reads the coordinator rarely, and may not know yet of one that has just started. */
async function currentOthers(context: BucketContext): Promise<GroupMember[]> {
  const { coordination, runtime } = context;
  const reading = coordination.storeOf(systemDatabaseName).read();
  await answerInTime(runtime.timers, hintLimitMs, 'the bucket', reading).catch(() => {});
  return runningOthers(context);
}
