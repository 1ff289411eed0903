import { isDeepStrictEqual } from 'node:util';
import { isRootDirectory, ownFileOf } from '../../config/interface.ts';
import { type DataThreadStart, DataThreads } from '../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { type ProcessExit, UnusedMark } from '../../node/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../../runtime/interface.ts';
import { nodeClosed } from '../host-client.ts';
import { exitWaitMs, type FileThreadCalls, type FileThreadRequest, type HostCalls } from '../host-messages.ts';
import { HostedNode } from '../hosted-node.ts';
import { type HostOptions, leaseUrlOf } from '../node-options.ts';
import { warningOf } from './file-problems.ts';

/** How long the node of a single file runs after its last close, in milliseconds, and how many such nodes may run. */
const maxUnusedMs = 60_000;
const maxUnusedNodes = 32;

/** How often an unused node checks whether it should stop, in milliseconds. */
const unusedCheckMs = 100;

/** How long an exiting process waits for the health of a node in another process, in milliseconds. */
const healthWaitMs = 2_000;

type NodeUse = FileThreadCalls['useNode']['request'];

interface FileNode extends NodeUse {
  readonly hosted: HostedNode;
  /** Present while the program has no file of this node open, and no other process uses it. */
  unused: { readonly mark: UnusedMark; readonly sinceMs: number } | undefined;
}

/** The nodes of all application files of a program: one for each data directory. They share this thread and the data threads. */
export class FileNodes {
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;
  /** By their data directories. */
  readonly #nodes = new Map<string, FileNode>();
  /** Unused nodes that are stopping, by their data directories. */
  readonly #stopping = new Map<string, Promise<void>>();
  #threads: DataThreads | undefined;
  #program: DataThreadStart | undefined;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
  }

  async handle(message: FileThreadRequest): Promise<unknown> {
    const { directory = '' } = message;
    switch (message.kind) {
      case 'useNode':
        return await this.#use(message.request);
      case 'leaveNode':
        await this.#leave(directory);
        return { hasNodes: this.#nodes.size > 0 };
      case 'closeGrpc':
        await Promise.all(this.#nodes.values().map(({ hosted }) => hosted.closeGrpc()));
        return undefined;
      case 'prepareExit':
        return await this.#prepareExit(message.request);
      case 'lend':
        return await this.#lend(directory, message.request);
      case 'detach':
      case 'closeFile':
        // The end of the process may have closed the node already.
        return await this.#nodes.get(directory)?.hosted.handle(message.kind, message.request);
      default:
        return await this.#require(directory).handle(message.kind, message.request);
    }
  }

  #require(directory: string): HostedNode {
    const node = this.#nodes.get(directory);
    if (node === undefined) {
      throw nodeClosed();
    }
    return node.hosted;
  }

  #lend(directory: string, request: HostCalls['lend']['request']): Promise<unknown> {
    this.#program = request.to ?? this.#program;
    return this.#require(directory).handle('lend', { ...request, to: this.#program });
  }

  /** Returns whether the node was started. */
  async #use(use: NodeUse): Promise<boolean> {
    const { options } = use;
    const running = this.#nodes.get(options.directory);
    if (
      running !== undefined &&
      (running.unused?.mark.state ?? 'untouched') === 'untouched' &&
      hasSameSettings(running, use)
    ) {
      running.unused?.mark.remove();
      running.unused = undefined;
      await running.hosted.own?.processes.listen();
      return false;
    }
    await (this.#stopping.get(options.directory) ?? this.#stopQuietly(options.directory));
    this.#requireOwnLease(options);
    this.#threads ??= new DataThreads(this.#runtime, options.limits.dataThreads);
    const hosted = new HostedNode(
      { ...options, hasOnlyReplicas: use.isReplica },
      { runtime: this.#runtime, threads: this.#threads, onRole: () => {} },
    );
    await hosted.open();
    this.#nodes.set(options.directory, { ...use, hosted, unused: undefined });
    return true;
  }

  /** Two nodes with one bucket would wait for each other's lease. @throws QuorateError INVALID_ARGUMENT */
  #requireOwnLease(options: HostOptions): void {
    const url = leaseUrlOf(options);
    const other = [...this.#nodes.values()].find((node) => url !== undefined && leaseUrlOf(node.options) === url);
    if (other !== undefined) {
      const names = [options, other.options].map(({ directory }) => ownFileOf(directory) ?? directory);
      throw new QuorateError('INVALID_ARGUMENT', `${names.join(' and ')} cannot both use ${url}`, {
        hint: `Give each file a prefix of its own: set backup-to in ${options.directory}.json instead of QUORATE_BACKUP_TO. New files can share one under QUORATE_ROOT.`,
      });
    }
  }

  /**
   * Keeps a node for the next open. That of a single file stops if others would notice it: by its port, its lease, its connection to a
   * primary, or because another process can continue.
   */
  async #leave(directory: string): Promise<void> {
    const node = this.#nodes.get(directory);
    if (node === undefined) {
      return;
    }
    const { own } = node.hosted;
    const isRoot = isRootDirectory(directory);
    const isAlone = own !== undefined && !own.processes.hasOthers;
    const isPrivate = isAlone && own.node.address === undefined && own.node.groups === undefined && !node.isReplica;
    if (!isRoot && (!isPrivate || own.node.databases.hasOnlyBuiltIn)) {
      return await this.#stop(directory);
    }
    try {
      // A socket would keep programs from copying the directory.
      if (!isRoot) {
        await own?.processes.close();
      }
      node.unused = isAlone
        ? { mark: UnusedMark.create(directory), sinceMs: this.#runtime.clock.monotonicMs() }
        : undefined;
    } catch {
      return await this.#stopQuietly(directory);
    }
    this.#checkUnusedSoon();
  }

  #checkUnusedSoon(): void {
    this.#schedule.within(unusedCheckMs, () => this.#stopUnused());
  }

  #stopUnused(): void {
    const oldestMs = this.#runtime.clock.monotonicMs() - maxUnusedMs;
    const newestFirst = [...this.#nodes]
      .flatMap(([directory, { unused }]) => (unused === undefined ? [] : [{ directory, ...unused }]))
      .sort((one, other) => other.sinceMs - one.sinceMs);
    for (const [rank, { directory, mark, sinceMs }] of newestFirst.entries()) {
      const isExpired = !isRootDirectory(directory) && (sinceMs < oldestMs || rank >= maxUnusedNodes);
      // Stopping writes files, which would make a deletion of the directory fail while that is under way.
      const isBeingDeleted = mark.state === 'gone' && this.#runtime.files.existsSync(directory) && sinceMs >= oldestMs;
      if (!isBeingDeleted && (isExpired || mark.state !== 'untouched')) {
        const stopped = this.#stopQuietly(directory).finally(() => this.#stopping.delete(directory));
        this.#stopping.set(directory, stopped);
      }
    }
    if (newestFirst.length > 0) {
      this.#checkUnusedSoon();
    }
  }

  async #stop(directory: string): Promise<void> {
    const node = this.#nodes.get(directory);
    this.#nodes.delete(directory);
    if (node?.unused?.mark.state === 'gone') {
      for (const database of node.hosted.own?.node.openDatabases ?? []) {
        database.discardWriter();
      }
    }
    await node?.hosted.handle('close', undefined);
  }

  /** Stops a node whose directory may be gone. */
  async #stopQuietly(directory: string): Promise<void> {
    await this.#stop(directory).catch((error: unknown) => {
      this.#runtime.logger.warn({ directory, error: asQuorateError(error).message }, 'cannot close an unused node');
    });
  }

  /** Returns a warning for each backup that lacks transactions. */
  async #prepareExit(exit: ProcessExit): Promise<readonly string[]> {
    const prepare = async ({ hosted, options, unused }: FileNode) => {
      const warnings = unused?.mark.state === 'gone' ? [] : await hosted.prepareExit(exit);
      const ofOtherProcess = hosted.own === undefined ? await this.#backupWarningsOf(hosted) : [];
      // After a handover, the files are open as replicas, without their triggers.
      const hasLease = leaseUrlOf(options) !== undefined;
      // Clients and replicas get the answers to their running calls.
      const isListening = options.listen !== undefined;
      if ((hasLease || isListening) && !exit.mayWriteLater) {
        await this.#stop(options.directory);
      }
      return [...warnings, ...ofOtherProcess];
    };
    const prepared = [...this.#nodes.values()].map((node) =>
      answerInTime(this.#runtime.timers, exitWaitMs, `closing ${node.options.directory}`, prepare(node)).catch(
        (error: unknown) => [asQuorateError(error).message],
      ),
    );
    return (await Promise.all(prepared)).flat();
  }

  /** The process that runs a node uploads the rest later, unless its backups fail. */
  async #backupWarningsOf(joined: HostedNode): Promise<readonly string[]> {
    const asked = answerInTime(this.#runtime.timers, healthWaitMs, 'the health', joined.handle('health', undefined));
    // That process may be ending, too, and then prints the warnings itself.
    const problems = (await asked.catch(() => undefined))?.problems ?? [];
    return problems.filter(({ code }) => code.startsWith('BACKUP_')).map(warningOf);
  }
}

/** Ignores what depends on the arguments of one connection. */
function hasSameSettings(one: NodeUse, other: NodeUse): boolean {
  const settingsOf = ({ options }: NodeUse) => ({
    ...options,
    requiredDatabase: undefined,
    limits: { ...options.limits, groupWriteWaitMs: 0 },
  });
  return one.isReplica === other.isReplica && isDeepStrictEqual(settingsOf(one), settingsOf(other));
}
