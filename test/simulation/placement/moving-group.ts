import { countsForAcks, type GroupConfig } from '../../../src/cluster/interface.ts';
import { positionIn } from '../archive.ts';
import type { WatchedCommit } from '../groups/commit-watch.ts';
import type { DatabasePlan } from '../groups/group-plan.ts';
import type { GroupWorld } from '../groups/group-world.ts';
import type { MemberCopy } from '../groups/member-copy.ts';
import { SimulatedGroup } from '../groups/simulated-group.ts';

/** A database that can be on any node. Beyond what holds for every group, it checks each copy that is deleted. */
export class MovingGroup extends SimulatedGroup {
  /** How many copies were deleted, and how many were put aside to be kept. */
  readonly removals = { deleted: 0, kept: 0 };
  readonly #world: GroupWorld;
  /** For each copy that was removed, the number of commits that had been watched by then. */
  readonly #removedAt = new Map<MemberCopy, number>();
  /** Copies that were deleted in the present event, with their last commits. */
  readonly #unchecked: WatchedCommit[] = [];
  #parsed: { readonly text: string; readonly config: GroupConfig } | undefined;

  /** @param plan whose members are all nodes that may ever get a copy */
  constructor(groupWorld: GroupWorld, plan: DatabasePlan) {
    super(groupWorld, plan);
    this.#world = groupWorld;
  }

  /** The group as the coordinator has it now. */
  get config(): GroupConfig | undefined {
    const text = this.#world.coordinator.get(`groups/${this.plan.name}/config`)?.value;
    if (text !== this.#parsed?.text) {
      this.#parsed = text === undefined ? undefined : { text, config: JSON.parse(text) as GroupConfig };
    }
    return this.#parsed?.config;
  }

  /** The copies that the coordinator lists as voting members. */
  get voters(): MemberCopy[] {
    const voters = this.config?.members.filter(countsForAcks) ?? [];
    return this.copies.filter(({ node }) => voters.some(({ name }) => name === node.name));
  }

  /** A node that has not heard of its release yet still takes requests. */
  override get memberCopies(): readonly MemberCopy[] {
    const { voters } = this;
    const answersItself = ({ node, managed, name }: MemberCopy) => {
      const placement = node.running?.server?.node.groups?.placement;
      return managed !== undefined && placement?.isEnabled === true && placement.remoteMembers(name) === undefined;
    };
    return this.copies.filter((copy) => voters.includes(copy) || answersItself(copy));
  }

  /** Whether no move is running, no release remains, and exactly the members have the database on their disks. */
  get isSettled(): boolean {
    const { config, voters } = this;
    const isInPlace = (copy: MemberCopy) =>
      copy.folder.files.existsSync(copy.folder.directory) === voters.includes(copy);
    return config?.target === undefined && config?.released === undefined && this.copies.every(isInPlace);
  }

  /** Call this right before the folder of a copy is removed. @param isKept whether the folder is put aside for ever */
  onRemoval(copy: MemberCopy, { isKept }: { readonly isKept: boolean }): void {
    const last = this.#lastCommitOf(copy);
    this.removals[isKept ? 'kept' : 'deleted'] += 1;
    if (!isKept && last !== undefined) {
      this.#unchecked.push(last);
    }
    if (!isKept && copy.savedChanges().length > 0) {
      this.#world.nodes.onDefect(`${this.plan.name}: ${copy.node.name} deletes transactions that it had saved`);
    }
    this.#removedAt.set(copy, this.commitWatch.commits.length);
    copy.removed();
  }

  #lastCommitOf(copy: MemberCopy): WatchedCommit | undefined {
    return this.commitWatch.commits.slice(this.#removedAt.get(copy)).findLast(({ node }) => node === copy.node.name);
  }

  override watch(): Promise<unknown> | undefined {
    const reading = super.watch();
    const deleted = this.#unchecked.splice(0);
    return deleted.length === 0 ? reading : Promise.all([reading, ...deleted.map((last) => this.#checkDeletion(last))]);
  }

  /** A listed member must have everything that a deleted copy has committed (I6). */
  async #checkDeletion(last: WatchedCommit): Promise<void> {
    const holders = await Promise.all(this.voters.map((voter) => this.#has(voter, last)));
    if (!holders.includes(true)) {
      const what = `${last.node} has deleted its copy with transaction ${last.txId}, which no listed member has`;
      this.#world.nodes.onDefect(`${this.plan.name}: ${what}`);
    }
  }

  /** Whether a copy has a transaction in its log, or has committed one that follows from it. */
  async #has(copy: MemberCopy, { txId, hash }: WatchedCommit): Promise<boolean> {
    const before = new Map(this.commitWatch.commits.map((commit) => [commit.hash, commit.before.hash]));
    let ancestor = this.#lastCommitOf(copy)?.hash;
    while (ancestor !== undefined && ancestor !== hash) {
      ancestor = before.get(ancestor);
    }
    const { files, logDirectory } = copy.folder;
    const logged = ancestor === undefined && files.existsSync(logDirectory) ? await positionIn(copy, txId) : undefined;
    return (ancestor ?? Buffer.from(logged?.hash ?? []).toString('hex')) === hash;
  }
}
