/**
 * The stop of a node whose coordinator is a bucket. It pauses writes, uploads the rest, records that the bucket is complete, and ends its
 * lease, so that another node takes over at once, also one with an empty disk. The memberships go on, and forward the remaining writes.
 */
import { countsForAcks, type GroupConfig, type Membership, mayLeadFromBucket } from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { answerInTime, holdsInTime, mapConcurrently } from '../../runtime/interface.ts';
import { systemDatabaseName } from '../auth/permissions.ts';
import type { BucketContext } from './bucket-groups.ts';

/** Milliseconds for an open transaction to end, and then for the last uploads. */
const pauseLimitMs = 2_000;
const uploadLimitMs = 5_000;

/** How long the last writes may take to get their answers after the upload, and how often that is checked, in milliseconds. */
const answerPolling = { limitMs: 200, tickMs: 2 } as const;

/** Number of groups that are changed at the same time. Their commits share a few objects. */
const maxConcurrentCommits = 500;

/** Milliseconds for which this node waits until another one has read the change. */
const hintLimitMs = 300;

/** See the top of this file. Failures are logged: the others then wait for the lease to expire, as after a crash. */
export async function handOver(context: BucketContext): Promise<void> {
  const { memberships, coordination } = context;
  const led = [...memberships].filter(([, { term }]) => term !== undefined);
  const uploaded = await Promise.all(led.map(([name]) => uploadRest(context, name)));
  // An election that was running may have ended meanwhile.
  const terms = [...memberships.values()].flatMap(({ term }) => term ?? []);
  const withHeartbeat = terms.filter(({ lease }) => lease.hasHeartbeat);
  const recording = led
    .filter((_, index) => uploaded[index])
    .map(([name, membership]) => completionOf(context, name, membership));
  for (const { lease } of terms) {
    lease.withdraw();
  }
  await mapConcurrently(recording, maxConcurrentCommits, (record) => record());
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
    const txId = await local(name).pauseWrites(pauseLimitMs, 'logged');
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

/** Returns the action that takes the vote from this node, if that lets a node with an empty disk lead. */
function completionOf(context: BucketContext, name: string, { term, store }: Membership): () => Promise<void> {
  const { coordination, identity, runtime, databases } = context;
  const state = coordination.map.group(name);
  const next = state.config && asLearner(state.config, identity.nodeId);
  // A database that was idle may have been opened for a write meanwhile.
  const { exposureTransactions = 0 } = databases.find(name)?.backup.bucket.uploader?.status() ?? {};
  const isUseful = state.config !== undefined && !mayLeadFromBucket(state.config) && exposureTransactions === 0;
  return async () => {
    if (isUseful && term !== undefined && next !== undefined && mayLeadFromBucket(next)) {
      await store.configureAsPrimary(term.acquiredRevision, state, next).catch((error: unknown) => {
        const { code, message } = asQuorateError(error);
        runtime.logger.warn({ database: name, code, error: message }, 'could not record that the bucket is complete');
      });
    }
  };
}

function asLearner(config: GroupConfig, nodeId: string): GroupConfig {
  const members = config.members.map((one) =>
    one.nodeId === nodeId && countsForAcks(one) ? { ...one, learner: true } : one,
  );
  return { ...config, members };
}

/** A bucket has no watch. A node that is asked to take over reads the coordinator first, whatever it answers. */
async function tellOthers({ coordination, identity, peers, runtime }: BucketContext): Promise<void> {
  const members = coordination.map.group(systemDatabaseName).config?.members ?? [];
  const others = members.filter(({ nodeId }) => nodeId !== identity.nodeId && coordination.monitor.isAlive(nodeId));
  const calls = Promise.allSettled(others.map((member) => peers.takeOver(member, systemDatabaseName)));
  await answerInTime(runtime.timers, hintLimitMs, 'the answer of a node', calls).catch(() => {});
}
