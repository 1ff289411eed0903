import { isDeepStrictEqual } from 'node:util';
import { QuorateError } from '../../errors/interface.ts';
import type { LogPosition, Term } from '../../log/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { type DatabaseFiles, type TermPromise, withoutUpstream } from '../database-files.ts';
import { checkAckSettings, defaultAckSettings } from '../primary/acks.ts';
import type { SnapshotInbox } from '../snapshots/types.ts';
import type { DatabaseSettings, LeadRequest, MemberPosition, PauseOptions, PauseUntil } from '../types.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import type { WriterClient } from '../writer/writer-client.ts';
import { AnswerLease } from './answer-lease.ts';
import { firstTerm, Lease, staleTerm } from './terms.ts';

export interface LeadershipOptions {
  readonly context: Pick<DatabaseContext, 'name' | 'runtime'>;
  readonly client: () => WriterClient;
  readonly files: Pick<DatabaseFiles, 'settings' | 'promise' | 'saveSettings' | 'stepDown' | 'role'>;
  readonly positions: SharedPositions;
  /** Where snapshots from an upstream arrive. A primary discards them. */
  readonly inbox: () => Pick<SnapshotInbox, 'discard'>;
  readonly databaseId: () => Uint8Array | undefined;
  /** Called before the writer changes its role. */
  readonly beforeRoleChange: () => void;
  /** Called after the writer has changed its role or promised a term. */
  readonly onChanged: () => void;
}

export interface UpdateOptions {
  /** Allows a replica that never had an upstream to become the primary of a new, empty database. Default: false. */
  readonly startsDatabase?: boolean | undefined;
}

/**
 * Decides whether this node may write to the database: its role, its term, its promises, and its lease. Changes run one after the other,
 * and are on disk before they take effect.
 */
export class Leadership {
  readonly #options: LeadershipOptions;
  readonly #lease: Lease;
  readonly #answerLease: AnswerLease;
  #lastChange: Promise<unknown> = Promise.resolve();
  /** End of the log when this node became primary: reads are linearizable once it is committed. */
  #leadershipStartTxId = 0;

  constructor(options: LeadershipOptions) {
    this.#options = options;
    this.#lease = new Lease(options.positions, options.context.runtime.clock);
    this.#answerLease = new AnswerLease(this.#lease, options.context.runtime.timers);
    options.positions.set('promised', options.files.promise?.term ?? 0);
    if (this.#settings.group !== undefined && this.#settings.role === 'primary') {
      // A primary of a group starts with an expired lease, so it commits nothing until it gets a new one.
      this.#lease.set(-Infinity);
    }
  }

  get #settings(): DatabaseSettings {
    return this.#options.files.settings;
  }

  /** The highest term that this database has promised or seen in its log. */
  get #latestTerm(): Term {
    const { files, positions } = this.#options;
    return Math.max(files.promise?.term ?? 0, positions.get('term'));
  }

  get #termOfPromotion(): Term {
    // A replica gets its database id from a primary, which has used the first term even if none of its records has arrived.
    const impliedTerm = this.#options.databaseId() === undefined ? 0 : firstTerm;
    return Math.max(this.#settings.term, this.#latestTerm, impliedTerm) + 1;
  }

  /** The highest term that this database has promised; 0 if none. */
  get promisedTerm(): Term {
    return this.#options.positions.get('promised');
  }

  /** Id of the node that got this promise; undefined if none. */
  get promisedTo(): string | undefined {
    return this.#options.files.promise?.candidate;
  }

  /** Call this after the database has been opened. */
  attachWriter(client: Pick<WriterClient, 'answerOnlyUnder'>): void {
    client.answerOnlyUnder(this.#answerLease);
    this.#leadershipStartTxId = this.#options.positions.get('tip');
  }

  /**
   * Changes the settings; a new role is in effect when this resolves. A promoted replica keeps all records of its log, starts a
   * higher term, and needs no lease.
   * @throws QuorateError WRONG_ROLE for the promotion of a group member; INVALID_ARGUMENT, IO_ERROR, DISK_FULL
   */
  update(settings: DatabaseSettings, { startsDatabase = false }: UpdateOptions = {}): Promise<void> {
    return this.#serialize(async () => {
      const before = this.#settings;
      const isPromoted = before.role === 'replica' && settings.role === 'primary';
      if (isPromoted) {
        this.#checkPromotion(before, { startsDatabase });
        // Outside of a group, the lease has no end.
        this.#lease.set(undefined);
      }
      const term = isPromoted ? this.#termOfPromotion : before.term;
      const ignoredFields = {
        term: 0,
        acks: undefined,
        group: undefined,
        hasLeftGroup: undefined,
        backupTo: undefined,
        zoneRule: undefined,
      };
      const isSameRole =
        !isPromoted && isDeepStrictEqual({ ...settings, ...ignoredFields }, { ...before, ...ignoredFields });
      checkAckSettings(settings.acks ?? defaultAckSettings);
      this.#options.files.saveSettings({ ...settings, term });
      if (settings.role === 'primary') {
        await this.#options.inbox().discard();
      }
      if (isSameRole && settings.role === 'primary') {
        return this.#options.client().call('setAcks', settings.acks);
      }
      if (isPromoted) {
        await this.#promote(before);
      } else {
        await this.#setRole();
      }
    });
  }

  /** If the promotion fails, for example because records of a later term have arrived, the database stays a replica. */
  async #promote(before: DatabaseSettings): Promise<void> {
    try {
      // `beginsTerm` makes the writer append the empty record with which a term starts.
      await this.#setRole({ beginsTerm: true });
    } catch (error) {
      this.#options.files.saveSettings(before);
      await this.#setRole();
      throw error;
    }
  }

  #checkPromotion({ group }: DatabaseSettings, { startsDatabase }: UpdateOptions): void {
    const { name } = this.#options.context;
    if (group !== undefined) {
      throw new QuorateError('WRONG_ROLE', `${name} belongs to group ${group.id}, which elects its primary`, {
        hint: `Use quorate switchover ${name}, or quorate failover ${name} if the primary is down.`,
      });
    }
    this.#requireContent({ startsDatabase });
  }

  #requireContent({ startsDatabase }: UpdateOptions): void {
    const { context, databaseId } = this.#options;
    const { name } = context;
    if (databaseId() === undefined && !startsDatabase) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `${name} cannot be promoted: it has never received data from its upstream`,
        {
          hint: `To start with an empty database, delete ${name} and create it as a primary.`,
        },
      );
    }
  }

  /**
   * Promises to acknowledge nothing of a lower term from now on. Before this resolves, a primary of a lower term steps down, and
   * a stream from an upstream of a lower term is closed.
   * @param term higher than all terms promised or seen before, or the last one again for the same candidate
   * @param candidate id of the node that wants to become primary in that term
   * @returns the position of this database
   * @throws QuorateError STALE_TERM, IO_ERROR, DISK_FULL
   */
  promise(term: Term, candidate: string): Promise<MemberPosition> {
    return this.#serialize(async () => {
      this.#checkPromise({ term, candidate });
      const { files, client, databaseId, onChanged } = this.#options;
      const before = files.settings;
      const stepsDown = before.role === 'primary' && before.term < term;
      files.saveSettings(stepsDown ? withoutUpstream(before) : before, { term, candidate });
      if (stepsDown) {
        await this.#setRole();
      }
      const position = await client().call('promise', term);
      onChanged();
      return { ...position, promisedTerm: term, databaseId: databaseId() };
    });
  }

  #checkPromise({ term, candidate }: TermPromise): void {
    const { promise } = this.#options.files;
    const isRepeatedPromise = promise?.term === term && promise.candidate === candidate;
    if (term < this.#latestTerm || (term === this.#latestTerm && !isRepeatedPromise)) {
      throw staleTerm(term, this.#latestTerm);
    }
  }

  /**
   * Makes this database primary. Its term starts with a record of its own; earlier records count as committed when that record
   * has the acknowledgements required by `acks`. Until then writes wait. Resolves when the record is durable here.
   * @throws QuorateError STALE_TERM when a later term was promised or seen, or this one to another node; INVALID_ARGUMENT,
   * IO_ERROR, DISK_FULL. The database is a replica then.
   */
  lead({ term, candidate, acks, leaseUntilMs, startsDatabase = false }: LeadRequest): Promise<void> {
    return this.#serialize(async () => {
      const { files, positions } = this.#options;
      const { promise, settings } = files;
      const isPromisedToOther = promise?.term === term && promise.candidate !== candidate;
      if (term < this.#latestTerm || term <= positions.get('term') || isPromisedToOther) {
        throw staleTerm(term, this.#latestTerm);
      }
      this.#requireContent({ startsDatabase });
      checkAckSettings(acks ?? defaultAckSettings);
      files.saveSettings(
        { ...settings, role: 'primary', term, acks, replication: { enabled: false } },
        { term, candidate },
      );
      positions.set('promised', term);
      this.#lease.set(leaseUntilMs);
      try {
        await this.#setRole({ beginsTerm: true });
      } catch (error) {
        await this.#stepDown();
        throw error;
      }
      await this.#options.inbox().discard();
    });
  }

  /** Makes this database a replica without an upstream. Requests that have not started fail with STEPPED_DOWN. */
  stepDown(): Promise<void> {
    return this.#serialize(() => this.#stepDown());
  }

  async #stepDown(): Promise<void> {
    const { files } = this.#options;
    if (files.settings.role === 'primary') {
      files.stepDown();
      await this.#setRole();
    }
  }

  /** Opens the content again in the same role, for example after it has become or ceased to be a multi-primary hub or member. */
  reopen(): Promise<void> {
    return this.#serialize(() => this.#setRole());
  }

  /**
   * Sets the end of the lease, by the monotonic clock of the runtime; undefined for no limit. After it nothing starts
   * (LEASE_LOST) and nothing commits or is reported as committed, until the lease is extended. Logged writes wait a grace period for
   * that, unless the database steps down, and then fail with COMMIT_IN_DOUBT.
   */
  setLease(untilMs: number | undefined): void {
    this.#lease.set(untilMs);
    this.#answerLease.checkRenewal();
  }

  /** Whether reads here see everything that any primary has committed. */
  isLeaseValid(): boolean {
    const { positions } = this.#options;
    return (
      this.#settings.role === 'primary' && positions.get('commit') >= this.#leadershipStartTxId && this.#lease.isValid
    );
  }

  /**
   * Makes new writes wait, each at most for the time limit of acknowledgements. An open interactive transaction may finish within
   * the time limit; then it is rolled back (STEPPED_DOWN).
   * @returns the end of the log when all of it is committed; with `logged`, when all of it is durable here
   * @throws QuorateError QUORUM_UNAVAILABLE when the time limit is exceeded, and writes resume; OVERLOADED during an import;
   * DATABASE_LOCKED for a transaction that is spared
   */
  pauseWrites(timeLimitMs: number, until: PauseUntil = 'committed', options: PauseOptions = {}): Promise<LogPosition> {
    return this.#options.client().call('pauseWrites', { ...options, limitMs: timeLimitMs, until });
  }

  /** @throws QuorateError WRONG_ROLE */
  resumeWrites(): Promise<void> {
    return this.#options.client().call('resumeWrites');
  }

  async #setRole({ beginsTerm = false } = {}): Promise<void> {
    const { client, files, positions, beforeRoleChange, onChanged } = this.#options;
    this.#answerLease.failWaitingAnswers();
    beforeRoleChange();
    // Unknown until the writer has reported the end of its log.
    this.#leadershipStartTxId = Number.POSITIVE_INFINITY;
    await client().call('setRole', { ...files.role, beginsTerm });
    this.#leadershipStartTxId = positions.get('tip');
    onChanged();
  }

  #serialize<T>(action: () => Promise<T>): Promise<T> {
    const run = this.#lastChange.then(action);
    this.#lastChange = run.catch(() => {});
    return run;
  }
}
