import { asQuorateError } from '../../src/errors/interface.ts';
import type { FileSystem, Runtime } from '../../src/runtime/interface.ts';
import { Chance } from './chance.ts';
import { InlineWriter } from './inline-writer.ts';
import { type FileCall, type LifeFilesOptions, lifeFiles, type StopMoment, type StopPlan } from './life-files.ts';
import { Life, simulatedRuntime, traceLogger } from './node-life.ts';
import type { NodeWorld } from './node-world.ts';
import { type PlannedStop, StopCountdown } from './planned-stop.ts';
import { type Crash, SimulatedMachine } from './simulated-machine.ts';
import { type Owner, world } from './simulated-time.ts';

/** What a machine can do with the process that runs on it. */
export interface HostedProcess {
  readonly life: Life;
  /** The thread of its writers. */
  readonly thread: Life;
  /** Whether it has started, and has not begun to stop. */
  readonly isReady: boolean;
  /** Called when a writer is about to fsync. */
  beforeSync?(): void;
  /** Ends the process in order. */
  stop(): Promise<unknown>;
  /** Ends the process in this very moment. */
  abandon(crash?: Crash): void;
}

/** What a machine gives to each of its processes. */
export interface ProcessParts extends Pick<HostedProcess, 'life' | 'thread'> {
  readonly name: string;
  readonly machine: SimulatedMachine;
  readonly chance: Chance;
  readonly runtime: Runtime;
  /** For another process on the same machine. */
  readonly runtimeOf: (life: Life) => Runtime;
  /** @param life of the writer: its thread, or something that ends with it */
  readonly newWriter: (life: Life) => InlineWriter;
  /** Called when a snapshot is about to be installed. */
  readonly onInstall: () => void;
}

export interface HostOptions {
  /** Folder of the operating system in which SQLite's files of all nodes are. */
  readonly directory: string;
  /** How fast its clock runs; default 1. */
  readonly clockRate?: number | undefined;
}

/** A machine with a disk and clocks, everything that can go wrong with it, and on it, most of the time, a process. */
export abstract class SimulatedHost<Process extends HostedProcess> {
  readonly name: string;
  readonly machine: SimulatedMachine;
  protected readonly chance: Chance;
  readonly #world: NodeWorld;
  readonly #clockRate: number;
  #process: Process | undefined;
  /** Where the writer stops for ever. */
  #planned: StopCountdown | undefined;
  /** Where the whole process does, by what its other threads do. */
  #plannedEnd: StopCountdown | undefined;
  #clockErrorMs = 0;
  /** The last period in which the clocks stood still, and the length of those before it. */
  /** Timers that were due during a pause fire at its planned end, even if it was cut short. This is the latest such time. */
  postponedUntilMs = 0;
  #freeze = { fromMs: 0, untilMs: 0, earlierMs: 0 };
  /** The last process with a failed fsync. */
  #failedSync: Process | undefined;
  /** Nothing goes wrong any more. */
  #isHealed = false;

  constructor(name: string, { directory, clockRate = 1 }: HostOptions, nodeWorld: NodeWorld) {
    this.name = name;
    this.#world = nodeWorld;
    this.#clockRate = clockRate;
    this.machine = new SimulatedMachine(name, directory, nodeWorld.seed);
    this.chance = new Chance(nodeWorld.seed, `node ${name}`);
  }

  protected abstract newProcess(parts: ProcessParts): Process;

  /** Lets a new process open its files. */
  protected abstract open(process: Process): Promise<void>;

  /** What the threads of a process can read and write. */
  protected visibleFiles(own: FileSystem): FileSystem {
    return own;
  }

  /** Undefined while the machine is down. */
  get running(): Process | undefined {
    return this.#process;
  }

  get process(): Owner | undefined {
    return this.#process?.life;
  }

  /** Whether the writers still work; they may have stopped for ever shortly before the node does. */
  get isHealthy(): boolean {
    return this.#process?.isReady === true && this.#process.thread.alive;
  }

  setClockError(errorMs: number): void {
    this.#clockErrorMs = errorMs;
  }

  pause(durationMs: number): void {
    const until = this.#world.time.nowMs + durationMs;
    this.postponedUntilMs = Math.max(this.postponedUntilMs, until);
    this.#freeze.untilMs = Math.min(this.#freeze.untilMs, this.#world.time.nowMs);
    for (const life of [this.#process?.life, this.#process?.thread]) {
      if (life !== undefined) {
        life.pausedUntilMs = until;
      }
    }
  }

  /** Like `pause`, but only for the main thread. */
  blockEventLoop(durationMs: number): void {
    const { thread } = this.#process ?? {};
    this.pause(durationMs);
    if (thread !== undefined) {
      thread.pausedUntilMs = 0;
    }
  }

  /** Like `pause`, but the clocks stand still, as those of a virtual machine can. */
  suspend(durationMs: number): void {
    const { nowMs } = this.#world.time;
    this.pause(durationMs);
    this.#freeze = { fromMs: nowMs, untilMs: nowMs + durationMs, earlierMs: this.#frozenMs };
  }

  get #frozenMs(): number {
    const { fromMs, untilMs, earlierMs } = this.#freeze;
    return earlierMs + Math.min(this.#world.time.nowMs, untilMs) - fromMs;
  }

  /** Whether a lease that began before a suspension can still look valid here. */
  hasFrozenLease(leaseMs: number): boolean {
    const { untilMs } = this.#freeze;
    return untilMs > 0 && this.#world.time.nowMs < untilMs + leaseMs;
  }

  start(): void {
    this.pause(0);
    this.#world.trace.add(this.name, 'starts');
    const life = new Life();
    const thread = new Life();
    const files = this.#filesOf(
      life,
      (call) => this.#plannedEnd?.reach(call),
      () => this.#stopProcess(),
    );
    const process = this.newProcess({
      name: this.name,
      machine: this.machine,
      chance: this.chance,
      life,
      thread,
      runtime: this.#runtime(life, this.#world.mutation.hostFiles(files)),
      runtimeOf: (other) => this.#runtime(other, files),
      newWriter: (writer) => this.#newWriter(life, writer),
      onInstall: () => this.#planStopWhileInstalling(),
    });
    this.#process = process;
    this.open(process).catch((error: unknown) => this.openFailed(process, error));
  }

  /** Installing is over in a moment: without this it would rarely be met. */
  #planStopWhileInstalling(): void {
    if (this.#isHealed || this.chance.happens(0.3)) {
      return;
    }
    const isDecision = this.chance.happens(0.5);
    this.planEnd(isDecision ? 0 : 24, isDecision ? 'replace' : undefined);
  }

  /** The power often fails right after a moment that random faults would rarely meet. */
  riskPowerLoss(): void {
    const process = this.#process;
    if (process !== undefined && !this.#isHealed && this.chance.happens(0.5)) {
      this.#crashSoon(process, 'power', 2);
    }
  }

  /** Lets the whole process end at one of the next changes to a file that are not made by its writer. */
  planEnd(callsAtMost: number, call?: FileCall): void {
    const moment = this.chance.pick(['before', 'within', 'after'] as const);
    const crash = this.chance.pick(['kill', 'power'] as const);
    const callsBefore = this.chance.integer(0, callsAtMost);
    this.#plannedEnd = new StopCountdown({ callsBefore, call, moment, crash });
  }

  #stopProcess(): void {
    const process = this.#process;
    const kind = this.#plannedEnd?.crash ?? 'kill';
    if (process !== undefined) {
      this.#world.trace.add(this.name, 'the process stops');
      process.life.alive = false;
      process.thread.alive = false;
      this.machine.freeze();
      this.#world.time.after(0, world, () => this.crash(kind, this.chance.between(1, 500)));
    }
  }

  #newWriter(life: Life, thread: Life): InlineWriter {
    const { time, mutation, network } = this.#world;
    const files = mutation.writerFiles(
      this.#filesOf(
        thread,
        (call) => this.#reach(call),
        (call, moment) => this.#stopThread(call, moment),
      ),
    );
    return new InlineWriter({
      time,
      chance: this.chance,
      host: life,
      thread,
      runtime: this.#runtime(thread, files),
      openPort: network.portsOf(life, thread),
      onDefect: (error) => thread.alive && this.defect(`the writer threw: ${String(error)}`),
    });
  }

  /** The writer is about to change a file. */
  #reach(call: FileCall): StopMoment | undefined {
    if (call === 'sync') {
      this.#process?.beforeSync?.();
    }
    return this.#planned?.reach(call);
  }

  #filesOf(life: Life, plan: StopPlan, onStop: LifeFilesOptions['onStop']): FileSystem {
    return this.visibleFiles(lifeFiles({ files: this.machine.files, life, plan, onStop }));
  }

  #runtime(life: Life, files: FileSystem): Runtime {
    const { time } = this.#world;
    const clockErrorMs = () => this.#clockErrorMs;
    const runtime = simulatedRuntime({
      time,
      clockRate: this.#clockRate,
      life,
      random: this.chance.random,
      files,
      logger: traceLogger(life, (what) => this.#world.trace.add(this.name, what)),
      clockErrorMs,
      frozenMs: () => this.#frozenMs,
    });
    return this.#world.mutation.runtime(runtime);
  }

  /** A database does not open, which only a disk that refuses writes may cause. The process starts again. */
  protected openFailed(process: Process, error: unknown): void {
    const { life, thread } = process;
    const { code, message } = asQuorateError(error);
    if (!life.alive || !thread.alive) {
      return;
    }
    this.#world.trace.add(this.name, `does not open: ${code}`);
    if (code !== 'DISK_FULL' && !(code === 'IO_ERROR' && process === this.#failedSync)) {
      this.defect(`the database does not open: ${code} ${message}`);
    }
    this.#world.time.after(200, life, () => this.crash('kill', 0));
  }

  /** For a while nothing more can be written. */
  fillDisk(durationMs: number): void {
    const process = this.#process;
    if (process !== undefined) {
      this.machine.fill();
      this.#world.time.after(durationMs, process.life, () => this.machine.heal());
    }
  }

  /** The next fsync fails, and soon after the node goes down. */
  failFsync(): void {
    const process = this.#process;
    if (process !== undefined) {
      this.machine.failFsync(() => {
        this.#failedSync = process;
        this.#world.trace.add(this.name, 'an fsync fails');
        this.#crashSoon(process, this.chance.pick(['kill', 'power']), 2_000);
      });
    }
  }

  /** Ends everything that still goes wrong here. */
  heal(): void {
    this.#planned = undefined;
    this.#plannedEnd = undefined;
    this.#isHealed = true;
    this.machine.heal();
    this.pause(0);
  }

  /** After `heal`, lets the machine fail by itself again. */
  allowFaults(): void {
    this.#isHealed = false;
  }

  /** Lets the writer stop for ever at one of its next changes to a file, with a crash to follow. */
  planStop(stop: PlannedStop): void {
    this.#planned = new StopCountdown(stop);
  }

  /**
   * The writer stands still in the middle of what it does, as in an fsync that does not return, while the other threads
   * go on for a while with what they have seen of its work. Then the machine goes down.
   */
  #stopThread(call: FileCall, moment: StopMoment): void {
    const process = this.#process;
    const planned = this.#planned;
    if (process !== undefined && planned !== undefined) {
      this.#world.trace.add(this.name, `the writer stops ${moment} ${call}`);
      process.thread.alive = false;
      this.machine.freeze();
      this.#planned = undefined;
      this.#crashSoon(process, planned.crash, 30);
    }
  }

  #crashSoon(process: Process, kind: Crash, withinMs: number): void {
    this.#world.time.after(this.chance.between(0, withinMs), process.life, () => {
      this.crash(kind, this.chance.between(10, 3_000));
    });
  }

  /** Ends the process in this very moment; it starts again after `downMs`. */
  crash(kind: Crash, downMs: number): void {
    const { time, trace, network } = this.#world;
    const process = this.#process;
    if (process !== undefined) {
      this.machine.freeze();
      this.#abandon(process, kind);
      network.lose(process.life, kind === 'kill' ? 'told' : 'silent');
      trace.add(this.name, `goes down (${this.machine.crash(kind)})`);
      time.after(downMs, world, () => this.start());
    }
  }

  #abandon(process: Process, crash?: Crash): void {
    this.#process = undefined;
    this.#planned = undefined;
    this.#plannedEnd = undefined;
    process.abandon(crash);
  }

  /** Ends the process in order; it starts again after `downMs`. */
  stop(downMs: number): void {
    const process = this.#process;
    this.#stopInOrder(downMs).catch((error: unknown) => {
      if (process?.thread.alive) {
        this.defect(`it does not stop in order: ${String(error)}`);
      }
    });
  }

  async #stopInOrder(downMs: number): Promise<void> {
    const process = this.#process;
    if (process === undefined || !this.isHealthy) {
      return;
    }
    this.#world.trace.add(this.name, 'stops in order');
    await process.stop();
    if (process.life.alive) {
      this.crash('kill', downMs);
    }
  }

  /** The end of the simulation: lets go of SQLite's files. */
  end(): void {
    if (this.#process !== undefined) {
      this.#abandon(this.#process);
    }
  }

  protected defect(what: string): void {
    this.#world.onDefect(`${this.name}: ${what}`);
  }
}
