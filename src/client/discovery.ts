import { isDeepStrictEqual } from 'node:util';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../runtime/interface.ts';
import { viewsOfNearest } from './nearest-database.ts';
import { NodeLink, type NodeLinkOptions } from './node-link.ts';
import type { Candidate } from './node-order.ts';
import { PrimaryProbe } from './primary-probe.ts';
import type { SharedNodes } from './shared-nodes.ts';
import { mergeViews, type NodeView, noTopology } from './topology.ts';
import type { ClientLimits, MemberView, Topology } from './types.ts';
import { wrongAddress } from './unreachable.ts';

export interface DiscoveryOptions {
  readonly nodes: readonly string[];
  readonly database: string;
  readonly shared: SharedNodes;
  readonly limits: ClientLimits;
  readonly ca: string | undefined;
  readonly runtime: Runtime;
  /** Zone of this process. */
  readonly zone: string | undefined;
  /** Whether reads go to the primary. Replicas do not refuse them, so the client must know the primary first. */
  readonly readsFromPrimary: boolean;
}

/** Milliseconds for which a node that has lost its copy is kept, so that the requests and transactions on it can end. */
const formerMemberKeptMs = 60_000;

/** Probe intervals for which a former primary may report a switchover instead of the new term. */
const maxSwitchoverIntervals = 10;

export type ReadCandidate = Candidate & { readonly link: NodeLink };

/** Finds the nodes of a database and its primary by polling all known nodes, as long as its client is in use. */
export class Discovery {
  readonly #options: DiscoveryOptions;
  /** By address. */
  readonly #links = new Map<string, NodeLink>();
  /** Latest view reported by each reachable node. */
  readonly #views = new Map<NodeLink, NodeView>();
  readonly #listeners = new Set<(topology: Topology) => void>();
  readonly #asking = new Map<NodeLink, Promise<void>>();
  readonly #askedMs = new WeakMap<NodeLink, number>();
  /** When each node last reported that it has a copy. */
  readonly #hadCopyMs = new WeakMap<NodeLink, number>();
  readonly #schedule: Schedule;
  readonly probe: PrimaryProbe;
  #topology: Topology = noTopology;
  /** Id of the last node that was known as primary, also while none is. */
  #lastPrimary: string | undefined;
  /** Id of the database that is used; there are several if it has several primaries. */
  #databaseId = '';
  /** Highest known term of each database. */
  readonly #terms = new Map<string, number>();
  /** Of each node whose last poll failed; the latest is last. */
  readonly #errors = new Map<NodeLink, QuorateError>();
  /** Whether the client was used since the last regular poll began. */
  #wasUsed = false;
  /** Whether the regular polls have stopped, so that the views can be of any age. */
  #isIdle = false;
  /** The first poll after the start or an idle time, while it runs and operations must wait for it. */
  #waking: Promise<void> | undefined;

  /** @throws QuorateError INVALID_ARGUMENT for an invalid address */
  constructor(options: DiscoveryOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.probe = new PrimaryProbe({
      runtime: options.runtime,
      intervalMs: options.limits.probeIntervalMs,
      primaryUrl: () => this.primary()?.url,
      ask: () => this.#askAnother(),
    });
    for (const url of options.nodes.map(originOf)) {
      this.#add(url);
    }
    if (this.#links.size === 0) {
      throw new QuorateError('INVALID_ARGUMENT', 'connect needs the address of at least one node');
    }
  }

  get topology(): Topology {
    return this.#topology;
  }

  get links(): readonly NodeLink[] {
    return [...this.#links.values()];
  }

  /** Error of the last failed poll. A wrong address counts only if no other node may answer. */
  get lastError(): QuorateError | undefined {
    const errors = [...this.#errors.values()];
    return errors.findLast((error) => wrongAddress(error) === undefined) ?? errors.at(-1);
  }

  /** Calls `listener` after every change, and keeps the polls going meanwhile. Returns a function that unsubscribes. */
  subscribe(listener: (topology: Topology) => void): () => void {
    this.#listeners.add(listener);
    this.use();
    return () => this.#listeners.delete(listener);
  }

  /** The primary, or the replica that takes writes in its place; undefined while none is known. */
  primary(): NodeLink | undefined {
    const { primary } = this.#topology;
    if (primary !== null && !this.#isRefusedByPrimary()) {
      return this.#linkOf(primary);
    }
    // If all nodes refuse this client, any of them can tell why.
    const replicas = this.candidates().filter(({ link }) => link.standsForPrimary || link.refusesClient);
    return (replicas.find(({ isExcluded }) => !isExcluded) ?? replicas[0])?.link;
  }

  /** Whether this client can write only through replicas, because the primary refuses its token or login. */
  #isRefusedByPrimary(): boolean {
    const { primary, members } = this.#topology;
    const { httpUrl } = members.find(({ nodeId }) => nodeId === primary) ?? {};
    // A node that has always refused has not reported its id.
    const link = this.#linkOf(primary ?? '') ?? this.#links.get(httpUrl ? originOf(httpUrl) : '');
    return link?.refusesClient === true;
  }

  /**
   * All nodes that can serve reads, without those that refuse this client while others accept it.
   * @param wanted id of the database, if it is not the one that is used now
   */
  candidates(wanted = this.#databaseId): ReadCandidate[] {
    const { primary, members } = this.#topology;
    const found: ReadCandidate[] = [];
    for (const link of this.#links.values()) {
      const { nodeId, databaseId = wanted, latencyMs } = link;
      const isExcluded = link.isExcluded || !this.#knowsTerm(link, wanted) || this.#views.get(link)?.hasCopy === false;
      const member = nodeId === undefined ? undefined : members.find((one) => one.nodeId === nodeId);
      if (databaseId === wanted && member?.role !== 'witness') {
        const isPrimary = nodeId !== undefined && nodeId === primary;
        found.push({ link, member, isExcluded, latencyMs, isPrimary });
      }
    }
    const known = found.filter(({ link }) => link.nodeId !== undefined);
    const isRefused = known.length > 0 && known.every(({ link }) => link.refusesClient);
    // They can tell why. An address that has never answered cannot.
    return isRefused ? known : found.filter(({ link }) => !link.refusesClient);
  }

  /** Whether a node has answered its last poll, and knew the highest term of a database then. */
  #knowsTerm(link: NodeLink, databaseId: string): boolean {
    const view = this.#views.get(link);
    return view !== undefined && view.term >= (this.#terms.get(databaseId) ?? 0);
  }

  /** Starts polling all nodes periodically, until a whole interval passes without a use or a listener. */
  start(): void {
    const polled = this.#pollRegularly();
    this.#waking = this.#options.readsFromPrimary ? polled : undefined;
  }

  async #pollRegularly(): Promise<void> {
    this.#wasUsed = false;
    await this.refresh();
    this.#waking = undefined;
    this.#schedule.after(this.#options.limits.topologyIntervalMs, () => {
      this.#isIdle = !this.#wasUsed && this.#listeners.size === 0;
      if (!this.#isIdle) {
        void this.#pollRegularly();
      }
    });
  }

  /** Notes that the client is in use, and resumes the polls if it was idle. Returns whether an operation must call `awaitViews`. */
  use(): boolean {
    this.#wasUsed = true;
    if (this.#isIdle) {
      this.#isIdle = false;
      const polled = this.#pollRegularly();
      this.#waking = this.#options.readsFromPrimary || this.#mayBeMisled() ? polled : undefined;
    }
    return this.#waking !== undefined;
  }

  /** A primary that was replaced by hand still accepts writes, and only other nodes can tell. One that lost an election refuses them. */
  #mayBeMisled(): boolean {
    const [first, ...others] = this.#views.values();
    const isOneGroup = first?.hasElections && others.every(({ databaseId }) => databaseId === first.databaseId);
    return this.#links.size > 1 && isOneGroup !== true;
  }

  /** Waits for the first poll after the start or an idle time. Once that has taken too long for one operation, later ones do not wait. */
  async awaitViews(limitMs: number): Promise<void> {
    const polled = this.#waking ?? Promise.resolve();
    await answerInTime(this.#options.runtime.timers, limitMs, 'a poll', polled).catch(() => {
      this.#waking = undefined;
    });
  }

  /** Polls all nodes, including newly discovered ones. Never throws. */
  async refresh(): Promise<void> {
    const asked = new Set<NodeLink>();
    const askAll = async (): Promise<void> => {
      const others = this.links.filter((link) => !asked.has(link));
      await Promise.all(
        others.map(async (link) => {
          asked.add(link);
          await this.#ask(link);
          await askAll();
        }),
      );
    };
    await askAll();
    this.#forgetGone();
  }

  /** Polls one node besides the primary: in turn those that have answered last time, or all if none has. */
  #askAnother(): void {
    const primary = this.primary();
    const others = this.links.filter((link) => link !== primary && !this.#asking.has(link));
    const answering = others.filter((link) => this.#views.has(link));
    const askedMs = (link: NodeLink) => this.#askedMs.get(link) ?? 0;
    const [next] = (answering.length > 0 ? answering : others).sort((a, b) => askedMs(a) - askedMs(b));
    if (next !== undefined) {
      void this.#ask(next);
    }
  }

  /** At most one poll per node at a time, with a pause in between: after a failure, many callers ask for a refresh at once. */
  #ask(link: NodeLink): Promise<void> {
    const { limits, runtime } = this.#options;
    const nowMs = runtime.clock.monotonicMs();
    const running = this.#asking.get(link);
    if (
      running !== undefined ||
      this.#schedule.hasEnded ||
      nowMs - (this.#askedMs.get(link) ?? -Infinity) < limits.backoffInitialMs
    ) {
      return running ?? Promise.resolve();
    }
    const asking = this.#askOne(link).finally(() => {
      this.#asking.delete(link);
      this.#askedMs.set(link, runtime.clock.monotonicMs());
    });
    this.#asking.set(link, asking);
    return asking;
  }

  async #askOne(link: NodeLink): Promise<void> {
    const startMs = this.#options.runtime.clock.monotonicMs();
    try {
      const view = await link.poll();
      link.nodeId = view.nodeId;
      link.databaseId = view.databaseId || undefined;
      this.#views.set(link, view);
      if (view.hasCopy !== false) {
        this.#hadCopyMs.set(link, startMs);
      }
      this.#errors.delete(link);
    } catch (thrown) {
      const error = asQuorateError(thrown);
      link.failed();
      this.#errors.delete(link);
      this.#errors.set(link, error);
      this.#views.delete(link);
    }
    this.#merge();
  }

  #merge(): void {
    if (this.#schedule.hasEnded) {
      return;
    }
    const before = this.#topology;
    const views = this.#nearestViews();
    const databaseId = views.find((view) => view.databaseId)?.databaseId ?? this.#databaseId;
    const merged = mergeViews(views);
    const term = this.#terms.get(databaseId) ?? 0;
    const known = databaseId === this.#databaseId ? before : merged;
    // Never go back to a lower term, whatever the remaining nodes report.
    this.#topology = merged.term < term ? { ...known, primary: null } : merged;
    this.#terms.set(databaseId, Math.max(term, merged.term));
    this.#databaseId = databaseId;
    const isRefused = this.#isRefusedByPrimary();
    for (const [link, view] of this.#views) {
      link.standsForPrimary = view.standsForPrimary === true || isRefused;
    }
    for (const member of [...this.#views.values()].flatMap(({ members }) => members)) {
      this.#discover(member);
    }
    const former = this.#lastPrimary;
    this.#lastPrimary = this.#topology.primary ?? former;
    if (former !== undefined && former !== this.#lastPrimary) {
      this.#leave(former);
    }
    if (!isDeepStrictEqual(identityOf(before), identityOf(this.#topology))) {
      for (const listener of this.#listeners) {
        listener(this.#topology);
      }
    }
  }

  #nearestViews(): readonly NodeView[] {
    const links = new Map(Array.from(this.#views, ([link, view]) => [view, link]));
    const latencyMs = (view: NodeView) => links.get(view)?.latencyMs ?? 0;
    return viewsOfNearest([...links.keys()], { zone: this.#options.zone, current: this.#databaseId, latencyMs });
  }

  /**
   * Requests must not keep waiting for a former primary that is silent, or cut off from the others. One that knows of its successor, as
   * after a switchover, answers them itself: it gets one probe interval to show that, and more while it reports the switchover.
   */
  #leave(nodeId: string, intervalsLeft = maxSwitchoverIntervals): void {
    const link = this.#linkOf(nodeId);
    if (link === undefined) {
      return;
    }
    const isCutOff = () => link !== this.primary() && !this.#knowsTerm(link, link.databaseId ?? '');
    const abandon = () => isCutOff() && link.abandon('another node is primary now');
    if (!this.#views.has(link)) {
      abandon();
    } else if (isCutOff()) {
      const { probeIntervalMs } = this.#options.limits;
      const mayWait = () => intervalsLeft > 1 && this.#views.get(link)?.isSwitchingOver === true;
      const decide = () => (mayWait() ? this.#leave(nodeId, intervalsLeft - 1) : abandon());
      this.#schedule.after(probeIntervalMs / 4, () => void this.refresh(), 'after an election');
      this.#schedule.after(probeIntervalMs, decide, link.url);
    }
  }

  #discover({ nodeId, httpUrl }: MemberView): void {
    if (
      typeof httpUrl === 'string' &&
      this.#linkOf(nodeId) === undefined &&
      this.#links.size < this.#options.limits.maxNodes
    ) {
      this.#add(originOf(httpUrl));
    }
  }

  #linkOf(nodeId: string): NodeLink | undefined {
    const links = this.links.filter((link) => link.nodeId === nodeId);
    const [best] = links.filter((link) => this.#views.has(link));
    return best ?? links[0];
  }

  #add(url: string): void {
    const { database, shared, limits, ca, runtime } = this.#options;
    if (!this.#links.has(url)) {
      const options: NodeLinkOptions = { url, database, shared, limits, ca, runtime, probe: this.probe };
      this.#links.set(url, new NodeLink(options));
    }
  }

  /** Drops nodes that the primary no longer lists, unless they were passed to `connect`. */
  #forgetGone(): void {
    const primary = this.primary();
    const members = primary === undefined ? undefined : this.#views.get(primary)?.members;
    const given = new Set(this.#options.nodes.map(originOf));
    for (const link of members === undefined ? [] : this.links) {
      const isMember = members?.some(({ nodeId, httpUrl }) => nodeId === link.nodeId || httpUrl === link.url);
      const isOther = link.databaseId !== undefined && link.databaseId !== this.#databaseId;
      if (!isMember && !isOther && !given.has(link.url) && !this.#isStillUseful(link)) {
        this.#links.delete(link.url);
        this.#views.delete(link);
        this.#errors.delete(link);
        link.close();
      }
    }
  }

  /** A former member still answers, but must not take the place of a new one among the `maxNodes`. */
  #isStillUseful(link: NodeLink): boolean {
    const { limits, runtime } = this.#options;
    const view = this.#views.get(link);
    if (view?.hasCopy !== false) {
      return view !== undefined;
    }
    const withoutCopyMs = runtime.clock.monotonicMs() - (this.#hadCopyMs.get(link) ?? -Infinity);
    return withoutCopyMs < formerMemberKeptMs && this.#links.size < limits.maxNodes;
  }

  close(): void {
    this.#schedule[Symbol.dispose]();
    this.probe[Symbol.dispose]();
    for (const link of this.links) {
      link.close();
    }
  }
}

/** The part of a topology whose changes listeners are notified of; lags and positions change all the time. */
function identityOf({ term, primary, members }: Topology): unknown {
  return {
    term,
    primary,
    members: members.map(({ nodeId, httpUrl, role, zone }) => ({ nodeId, httpUrl, role, zone })),
  };
}

/** @throws QuorateError INVALID_ARGUMENT unless it is the HTTP address of a node */
export function originOf(address: string): string {
  const url = URL.canParse(address) ? new URL(address) : undefined;
  if (url === undefined || (url.protocol !== 'http:' && url.protocol !== 'https:')) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid node address: ${JSON.stringify(address)}`, {
      hint: 'Use the form http://HOST:3380.',
    });
  }
  return url.origin;
}
