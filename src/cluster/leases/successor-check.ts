/**
 * Asks the other members for a later term before a primary continues after a long lapse of its lease.
 *
 * A renewal normally proves that no successor was elected meanwhile. A coordinator that was restored from an old copy has forgotten such
 * an election, but the members remember their promises. Members that do not answer in time are skipped, because a primary would
 * otherwise stay unavailable after each outage of the coordinator during which they are down.
 */
import { answerInTime, type Runtime } from '../../runtime/interface.ts';
import { computeQuorumSizes, countsForAcks } from '../promotion-rules.ts';
import type { GroupConfig, GroupMember, GroupPeers } from '../types.ts';

interface SuccessorCheckOptions {
  readonly peers: Pick<GroupPeers, 'requestView'>;
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly database: string;
  readonly term: number;
  readonly config: () => GroupConfig | undefined;
  /** Extra milliseconds for the answers while this node is short of processor time. */
  readonly slackMs: () => number;
  /** Called when a member has promised a later term, even if its answer is late. */
  readonly onSuccessor: () => void;
  /** Called when a check has ended, whatever its result. */
  readonly onEnded: () => void;
}

/** Milliseconds for the members to answer. */
const answerTimeoutMs = 400;

/** The checks of one primary during one term. */
export class SuccessorCheck {
  readonly #options: SuccessorCheckOptions;
  #runningCount = 0;

  constructor(options: SuccessorCheckOptions) {
    this.#options = options;
  }

  /** Whether the primary must wait for answers before it uses its lease. */
  get isRunning(): boolean {
    return this.#runningCount > 0;
  }

  /** Starts a check. A group in a bucket needs none, because the bucket holds its log as well as its lease. */
  start(): void {
    const { runtime, nodeId, slackMs, onEnded } = this.#options;
    const config = this.#options.config();
    const others = config?.members.filter((member) => member.nodeId !== nodeId && countsForAcks(member)) ?? [];
    if (config === undefined || config.acks.hasBucket || others.length === 0) {
      return;
    }
    const end = () => {
      this.#runningCount -= 1;
      onEnded();
    };
    this.#runningCount += 1;
    const answers = this.#ask(config, others);
    answerInTime(runtime.timers, answerTimeoutMs + slackMs(), 'the other members', answers).then(end, end);
  }

  /** Resolves when all calls have ended, or the members that have answered overlap each quorum of an election and of a write. */
  async #ask(config: GroupConfig, others: readonly GroupMember[]): Promise<void> {
    const { peers, database, term, onSuccessor } = this.#options;
    const { holders, answers } = computeQuorumSizes(config);
    const enough = Promise.withResolvers<void>();
    let missingCount = Math.max(holders, answers) - 1;
    const calls = others.map(async (member) => {
      // With 'status', a member answers without opening an idle database.
      const { position } = await peers.requestView(member, database, 'status');
      if (position === undefined) {
        return;
      }
      if (Math.max(position.promisedTerm, position.durable.term) > term) {
        onSuccessor();
      }
      missingCount -= 1;
      if (missingCount <= 0) {
        enough.resolve();
      }
    });
    await Promise.race([enough.promise, Promise.allSettled(calls)]);
  }
}
