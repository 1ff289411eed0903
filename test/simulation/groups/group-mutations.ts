import { Candidacy } from '../../../src/cluster/election.ts';
import { GroupStore } from '../../../src/cluster/interface.ts';
import { NodeLease } from '../../../src/cluster/leases/node-lease.ts';
import { epochsPrefix, NodeStore } from '../../../src/cluster/leases/node-store.ts';
import { PrimaryLease } from '../../../src/cluster/leases/primary-lease.ts';
import type { GroupAcks } from '../../../src/cluster/types.ts';
import { DatabaseFiles, readSettings } from '../../../src/database/database-files.ts';
import { type AckSettings, Database, Leadership } from '../../../src/database/interface.ts';
import { Lease } from '../../../src/database/leadership/terms.ts';
import { ReplicaRole } from '../../../src/database/replica/replica-role.ts';
import { SharedPositions } from '../../../src/database/writer/shared-positions.ts';
import { WriterClient } from '../../../src/database/writer/writer-client.ts';
import type { Groups } from '../../../src/node/topology/groups/groups.ts';
import { LocalMember } from '../../../src/node/topology/membership/local-member.ts';
import { Schedule } from '../../../src/runtime/interface.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { all, delegating, patch, patchGetter } from '../mutation-tools.ts';
import { earlyAcknowledgement, tailKept } from '../mutations.ts';
import { MemberProcess } from './member-process.ts';

const anyTerm = Number.MAX_SAFE_INTEGER;

/** A replica takes what comes, from whichever primary. */
export const noTermCheck: Mutation = {
  ...faithful,
  name: 'a replica that does not look at terms',
  sink: (sink) =>
    delegating(sink, {
      promisedTerm: () => 0,
      positions: () => ({ ...sink.positions(), term: 0 }),
      append: (records, commitTxId, _term, ...rest) => sink.append(records, commitTxId, anyTerm, ...rest),
      commitTo: (commitTxId) => sink.commitTo(commitTxId, anyTerm),
      truncateAfter: (txId) => sink.truncateAfter(txId, anyTerm),
    }),
  install: () => patch(ReplicaRole.prototype, 'promised', () => () => {}),
};

/** A crash makes a member forget what it has promised. */
const forgottenPromise: Mutation = {
  ...faithful,
  name: 'a promise that is not persisted',
  hostFiles: (files) => ({
    ...files,
    writeFileAtomicSync: (path, content, mode) => {
      const isSettings = path.endsWith('settings.json');
      files.writeFileAtomicSync(path, isSettings ? withoutPromise(content) : content, mode);
    },
  }),
};

function withoutPromise(content: Uint8Array): Uint8Array {
  const {
    promisedTerm: _,
    promisedTo: __,
    ...settings
  } = JSON.parse(Buffer.from(content).toString()) as object & {
    promisedTerm?: number;
    promisedTo?: string;
  };
  return Buffer.from(`${JSON.stringify(settings, null, 2)}\n`);
}

export const wallClockLease: Mutation = {
  ...faithful,
  name: 'a lease by the wall clock',
  runtime: ({ clock, ...runtime }) => ({
    ...runtime,
    clock: { nowMs: () => clock.nowMs(), monotonicMs: () => clock.nowMs() },
  }),
};

/** Candidates believe that one member more holds what was acknowledged than the primary waits for. */
export const tooFewAnswers: Mutation = {
  ...faithful,
  name: 'an election with one answer too few',
  install: () =>
    all([
      patch(Candidacy.prototype, 'run', (run) => {
        return function (this: Candidacy, { state, ...context }) {
          const config = { ...state.config, acks: raised(state.config.acks) };
          return run.call(this, { ...context, state: { ...state, config } });
        };
      }),
      patch(LocalMember.prototype, 'lead', (lead) => {
        return function (this: LocalMember, term, acks) {
          return lead.call(this, term, lowered(acks));
        };
      }),
    ]),
};

function raised(acks: GroupAcks): GroupAcks {
  return acks.level.kind === 'sync' ? { ...acks, level: { kind: 'sync', acks: acks.level.acks + 1 } } : acks;
}

function lowered(acks: AckSettings): AckSettings {
  return acks.level.kind === 'sync' ? { ...acks, level: { kind: 'sync', acks: acks.level.acks - 1 } } : acks;
}

export const lateRenewal: Mutation = {
  ...faithful,
  name: 'a primary that goes on when its lease has ended',
  install: () =>
    all([
      patchGetter(Lease.prototype, 'isValid', () => () => true),
      patchGetter(PrimaryLease.prototype, 'isValid', () => {
        return function (this: PrimaryLease) {
          return !this.isWithdrawn;
        };
      }),
    ]),
};

/** The coordinator takes a beat whatever has become of its epoch. */
export const returningEpoch: Mutation = {
  ...faithful,
  name: 'a lease of an old epoch that returns when the node beats again',
  install: () =>
    all([
      patch(NodeStore.prototype, 'isHeldBy', () => async () => true),
      patch(NodeStore.prototype, 'beat', (beat) => {
        return function (this: NodeStore, ...request) {
          const [, , count] = request;
          return beat.apply(this, request).then((revision) => revision ?? 2 ** 40 + count);
        };
      }),
    ]),
};

export const trustedRefusal: Mutation = {
  ...faithful,
  name: 'an election that trusts a refused connection',
  install: () =>
    patch(MemberProcess.prototype, 'open', (open) => {
      return async function (this: MemberProcess) {
        await open.call(this);
        new Schedule(this.parts.runtime.timers).every(200, () => void endEpochsOfRefusingNodes(this.groups as Groups));
      };
    }),
};

function endEpochsOfRefusingNodes(groups: Groups): Promise<unknown> {
  const { coordinator } = groups;
  const probes = groups.otherNodes().map(async (node) => {
    const { entries } = await coordinator.list(epochsPrefix + node.nodeId);
    const answer = await groups.peers.probe(node, 200).catch(String);
    if (answer?.endsWith('is down')) {
      const held = entries.filter(({ value }) => value.includes('held'));
      await coordinator.commit(
        held,
        held.map(({ key }) => ({ key, value: '{"state":"ended"}' })),
      );
    }
  });
  return Promise.allSettled(probes);
}

const lateByMs = 750;

export const lateNodeLease: Mutation = {
  ...faithful,
  name: 'a node lease that ends too late',
  install: () =>
    patch(NodeLease.prototype, 'hold', (hold) => {
      return function (this: NodeLease, epoch, holder) {
        const lease = hold.call(this, epoch, holder);
        return lease && Object.create(lease, { untilMs: { get: () => lease.untilMs + lateByMs } });
      };
    }),
};

/** A database whose writer has crashed reopens as if it had been idle, and its membership waits for that. */
const termAfterCrash: Mutation = {
  ...faithful,
  name: 'a term that is kept after an unclean close',
  install() {
    const primaries = new WeakSet<LocalMember>();
    return all([
      patchGetter(LocalMember.prototype, 'role', (role) => {
        return function (this: LocalMember) {
          if (role.call(this) === 'primary') {
            primaries.add(this);
          } else if (this.isOpen || this.isIdle) {
            primaries.delete(this);
          }
          return primaries.has(this) ? 'primary' : 'replica';
        };
      }),
      patch(Database, 'open', (open) => (context) => {
        const { settings } = readSettings(context.runtime.files, context.directory);
        return open({ ...context, resumes: settings.role === 'primary' ? settings : context.resumes });
      }),
    ]);
  },
};

/** A candidate that finds itself as the last primary attaches that term to its new epoch. */
export const termAfterRestart: Mutation = {
  ...faithful,
  name: 'a term that is kept after a restart',
  install: () =>
    all([
      leadInUsedTerm(),
      patch(GroupStore.prototype, 'acquire', (acquire) => {
        return async function (this: GroupStore, seen, nodeId, config, withLease) {
          const { leader } = seen;
          if (withLease === undefined || leader?.lease === undefined || leader.nodeId !== nodeId) {
            return await acquire.call(this, seen, nodeId, config, withLease);
          }
          const revision = await this.attachLease(seen, { ...withLease, nodeId, term: leader.term });
          return revision && leader.term - config.termBase;
        };
      }),
    ]),
};

/** A database refuses to lead a term that its log has already. This hides that term from it, and lets its writer continue the term. */
function leadInUsedTerm(): Disposable {
  let hiddenTerm: number | undefined;
  let wasHidden = false;
  return all([
    patch(Leadership.prototype, 'lead', (lead) => {
      return function (this: Leadership, request) {
        hiddenTerm = request.term;
        return lead.call(this, request);
      };
    }),
    patch(SharedPositions.prototype, 'get', (get) => {
      return function (this: SharedPositions, name) {
        const value = get.call(this, name);
        const isHidden = name === 'term' && value === hiddenTerm;
        wasHidden ||= isHidden;
        return isHidden ? value - 1 : value;
      };
    }),
    patch(WriterClient.prototype, 'call', (call) => {
      return function (this: WriterClient, name, ...parameters) {
        if (name === 'setRole' && wasHidden) {
          wasHidden = false;
          Object.assign(parameters, [{ ...(parameters[0] as object), beginsTerm: false }]);
        }
        return Reflect.apply(call, this, [name, ...parameters]);
      };
    }),
    patch(DatabaseFiles.prototype, 'saveSettings', (save) => {
      return function (this: DatabaseFiles, ...settings) {
        hiddenTerm = undefined;
        save.apply(this, settings);
      };
    }),
  ]);
}

const staleRead: Mutation = {
  ...faithful,
  name: 'a linearizable read without a look at the lease',
  install: () => patch(Leadership.prototype, 'isLeaseValid', () => () => true),
};

/** A member whose undone transactions come back with a loss of power, since SQLite alone does not fsync what it commits. */
export const forgetful: Mutation = {
  ...faithful,
  name: 'a log that is cut before SQLite has on disk that it went back',
  writerFiles: (files) => ({ ...files, existsSync: (path) => !path.endsWith('-wal') && files.existsSync(path) }),
};

/** Each of them must be noticed by the simulation of groups. */
export const groupMutations: readonly Mutation[] = [
  noTermCheck,
  forgottenPromise,
  wallClockLease,
  tooFewAnswers,
  lateRenewal,
  returningEpoch,
  trustedRefusal,
  lateNodeLease,
  termAfterCrash,
  termAfterRestart,
  earlyAcknowledgement,
  staleRead,
  tailKept,
];
