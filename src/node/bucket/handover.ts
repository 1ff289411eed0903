/**
 * The stop of a node whose coordinator is a bucket. It pauses writes, uploads the rest, records that the bucket is complete, and ends its
 * lease, so that another node takes over at once, also one with an empty disk. The memberships go on, and forward the remaining writes.
 */
import {
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  mayLeadFromBucket,
  type PrimaryTerm,
} from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { answerInTime, holdsInTime, mapConcurrently } from '../../runtime/interface.ts';
import { systemDatabaseName } from '../auth/permissions.ts';
import type { BucketContext } from './bucket-context.ts';

/** Milliseconds for an open transaction to end, and then for the last uploads. */
const pauseLimitMs = 2_000;
const uploadLimitMs = 5_000;

/** How long the last writes may take to get their answers after the upload, and how often that is checked, in milliseconds. */
const answerPolling = { limitMs: 200, tickMs: 2 } as const;

/** Number of groups that are changed at the same time. Their commits share a few objects. */
const maxConcurrentCommits = 500;
const maxRecordingAttempts = 3;

/** Milliseconds for which this node waits until another one has read the change. */
const hintLimitMs = 300;

/** Milliseconds for which this node goes on writing while the others prepare, and the number of databases that they prepare for. */
const preparationLimitMs = 2_000;
const maxPreparedDatabases = 20;

/** See the top of this file. Failures are logged: the others then wait for the lease to expire, as after a crash. */
export async function handOver(context: BucketContext): Promise<void> {
  const { memberships, coordination, peers } = context;
  if ([...memberships.values()].some(({ isLeading }) => isLeading)) {
    await Promise.allSettled(
      (await currentOthers(context)).map((node) => peers.prepareTakeOver(node, preparationLimitMs)),
    );
  }
  const led = [...memberships].filter(([, { term }]) => term !== undefined);
  const uploaded = await Promise.all(led.map(([name]) => uploadRest(context, name)));
  // An election that was running may have ended meanwhile.
  const terms = [...memberships.values()].flatMap(({ term }) => term ?? []);
  const withHeartbeat = terms.filter(({ lease }) => lease.hasHeartbeat);
  coordination.isHandingOver = true;
  for (const { lease } of terms) {
    lease.withdraw();
  }
  // A change of the group that has ended meanwhile may have let further writes in.
  const complete = led.filter(([name], index) => uploaded[index] && hasUploadedAll(context, name));
  const recordings = complete.flatMap(([name, { term }]) => (term === undefined ? [] : [{ name, term }]));
  await mapConcurrently(recordings, maxConcurrentCommits, ({ name, term }) => recordCompletion(context, name, term));
  await Promise.allSettled([coordination.releaseLeases(), ...withHeartbeat.map((term) => term.resign())]);
  for (const [, membership] of led.filter(([, { isIdle }]) => !isIdle)) {
    membership.scheduleReconcile();
  }
  await tellOthers(context);
}

/** Returns whether the bucket has the whole log of a database. It has that of an idle one. */
async function uploadRest({ databases, local, runtime }: BucketContext, name: string): Promise<boolean> {
  const managed = databases.find(name);
  const database = managed?.openDatabase;
  if (database === undefined) {
    return managed?.keepsTerm === true;
  }
  try {
    // The pause fails if a change of the group has one already, or if a transaction stays open.
    const txId = await local(name)
      .pauseWrites(pauseLimitMs, 'logged')
      .catch(() => database.positions().tip);
    await local(name).uploadLog(uploadLimitMs);
    await holdsInTime(runtime, answerPolling, () => database.positions().commit >= txId);
    // The writer answers its clients before it handles this call, and they are answered only while the lease lasts.
    await database.source.bytesAt(txId);
    return true;
  } catch (error) {
    const { code, message } = asQuorateError(error);
    runtime.logger.warn({ database: name, code, error: message }, 'could not upload the rest before stopping');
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
      return await (isUseful ? store.configureAsPrimary(term.acquiredRevision, state, next) : undefined);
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

/** Reads what the elections for the open databases will need, so that they have to read only what is uploaded after now. */
export async function prepareTakeOver({ memberships, databases }: BucketContext): Promise<void> {
  const followed = [...memberships].filter(([, { leader, isIdle }]) => leader?.isSelf === false && !isIdle);
  const readings = followed.slice(0, maxPreparedDatabases).map(([name, { config }]) => {
    return config && databases.find(name)?.backup.bucket.readAhead(name, config.databaseId);
  });
  await Promise.allSettled(readings);
}
