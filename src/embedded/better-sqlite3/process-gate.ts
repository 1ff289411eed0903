/**
 * The output gate of a program: its writes return while they are provisional, and its network output waits instead. A program can keep
 * what it has read in memory, so all output waits for all open files. src/database/output-gate/DESIGN.md has the argument.
 */
import process from 'node:process';
import { isMainThread } from 'node:worker_threads';
import { maxHoldMs, type OutputGate, type Ticket } from '../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { createNodeRuntime, type Hold, holdNetworkOutput, Schedule, warnOnce } from '../../runtime/interface.ts';

/** How often a program that sends nothing is checked for undone transactions, in milliseconds. */
const undoCheckMs = 1_000;

/** The time limit of output while earlier writes have already missed theirs, in milliseconds. */
const overdueHoldMs = 1_000;

/** A database whose provisional transactions the program can see. */
export interface GatedFile {
  readonly file: string;
  readonly gate: OutputGate;
  /** That of the gate before the program's first read. */
  readonly undoCount: number;
}

interface FileTicket {
  readonly of: GatedFile;
  readonly ticket: Ticket;
}

interface PendingHold extends Hold {
  state: Hold['state'];
  readonly tickets: readonly FileTicket[];
  /** By the monotonic clock. */
  readonly deadlineMs: number;
}

/** Shared by all copies of this module, which bundlers and hot reload make. */
const registry = Symbol.for('quorate.process-gate');
const holder = globalThis as { [registry]?: ProcessGate };

const { clock, timers } = createNodeRuntime();

export function processGate(): ProcessGate {
  holder[registry] ??= new ProcessGate();
  return holder[registry];
}

export class ProcessGate {
  /** Each file has a suspension of its gate while output cannot be held. */
  readonly #files = new Map<GatedFile, Disposable | undefined>();
  /** Oldest first. Output with the same tickets shares a hold, so there are no more of them than provisional transactions. */
  readonly #holds: PendingHold[] = [];
  readonly #schedule = new Schedule(timers);
  #isInstalled = false;
  /** Number of reasons for which output cannot be held now. */
  #suspensionCount = 0;
  /** Number of open files, also those without the gate, and of handles of the library. */
  #databaseCount = 0;
  /** The tickets of the last wait that has timed out. */
  #overdue: readonly FileTicket[] = [];
  #isWaiting = false;
  #isExiting = false;

  /** Whether the program may see provisional transactions. */
  get holdsOutput(): boolean {
    return this.#isInstalled && this.#suspensionCount === 0;
  }

  add(file: GatedFile): void {
    if (!this.#isInstalled) {
      this.#install();
    }
    this.#files.set(file, this.holdsOutput ? undefined : file.gate.beginSuspension());
    this.#schedule.every(undoCheckMs, () => {
      this.#exitIfUndone();
      return this.#files.size > 0;
    });
  }

  /** Blocks until what the program has seen of a file is committed. Returns false after the time limit; the file then keeps holding output. */
  remove(file: GatedFile): boolean {
    const isCommitted = this.#waitSync(this.#tickets().filter(({ of }) => of === file));
    if (isCommitted) {
      this.#files.get(file)?.[Symbol.dispose]();
      this.#files.delete(file);
    }
    return isCommitted;
  }

  /**
   * A commit is output too: its upload must not overtake those of earlier writes to other files, or a crash could keep it without them.
   * So this blocks until they are acknowledged. The log of a file keeps its own writes in order.
   * @throws QuorateError UNAVAILABLE after the time limit
   */
  awaitEarlierWrites({ except }: { readonly except?: string } = {}): void {
    const tickets = this.#tickets().filter(({ of }) => of.file !== except);
    if (tickets.length > 0 && !this.#waitSync(tickets)) {
      throw overtakingWriteError(tickets);
    }
  }

  /** Counts a database to which the program can write, until the result is disposed of. */
  countDatabase(): Disposable {
    const counted = new DisposableStack();
    this.#databaseCount += 1;
    counted.defer(() => {
      this.#databaseCount -= 1;
    });
    return counted;
  }

  /**
   * Call this for a statement of a writer on this thread, and dispose of the result after it. A function that it calls may write to another
   * database. That write cannot wait for this file, whose writer receives no acknowledgements meanwhile, and the statement would commit
   * without waiting for that write. So nothing is provisional during such a statement.
   * @throws QuorateError UNAVAILABLE after the time limit
   */
  guardFunctions(callsFunction: () => boolean): Disposable | undefined {
    const isNeeded = this.#files.size > 0 && this.#databaseCount > 1 && callsFunction();
    return isNeeded ? this.#suspend(overtakingWriteError) : undefined;
  }

  /** Resolves when output of this moment may leave. @throws QuorateError COMMIT_IN_DOUBT after the time limit */
  async durable(): Promise<void> {
    const hold = this.#takeHold();
    if (hold !== undefined) {
      await new Promise<void>((resolve) => hold.listeners.add(resolve));
      if (typeof hold.state !== 'string') {
        throw hold.state;
      }
    }
  }

  /** An exit code is output too, so this blocks until all writes are committed. Returns false, and sets the code, if they are not. */
  beforeExit(): boolean {
    const tickets = this.#tickets();
    this.#isExiting = true;
    if (this.#waitSync(tickets)) {
      return true;
    }
    const { message, hint } = unacknowledgedError(tickets);
    warnOnce(`${message}. ${hint}`);
    process.exitCode ||= 1;
    return false;
  }

  #install(): void {
    this.#isInstalled = true;
    if (!isMainThread) {
      return this.#fallBack('a worker thread has opened the file, and cannot hold the output of other threads');
    }
    try {
      holdNetworkOutput(
        () => this.#takeHold(),
        () => this.#suspend(unacknowledgedError),
      );
    } catch (error) {
      this.#fallBack(`output cannot be held on Node.js ${process.version}: ${asQuorateError(error).message}`);
    }
  }

  /** Makes all writes block. No file is open yet. */
  #fallBack(reason: string): void {
    this.#suspensionCount += 1;
    warnOnce(`Writes block in spite of output-gate, because ${reason}.`);
  }

  /** Makes writes block until the result is disposed of, and waits for the earlier ones. */
  #suspend(errorOf: (tickets: readonly FileTicket[]) => QuorateError): Disposable {
    using suspension = new DisposableStack();
    this.#countSuspensions(1);
    suspension.defer(() => this.#countSuspensions(-1));
    const tickets = this.#tickets();
    if (!this.#waitSync(tickets)) {
      throw errorOf(tickets);
    }
    return suspension.move();
  }

  #countSuspensions(change: number): void {
    this.#suspensionCount += change;
    for (const [file, suspension] of this.#files) {
      if (this.holdsOutput) {
        suspension?.[Symbol.dispose]();
      }
      this.#files.set(file, this.holdsOutput ? undefined : (suspension ?? file.gate.beginSuspension()));
    }
  }

  #tickets(): FileTicket[] {
    const tickets: FileTicket[] = [];
    for (const of of this.#files.keys()) {
      const ticket = of.gate.ticketSince(of.undoCount);
      if (ticket !== undefined) {
        tickets.push({ of, ticket });
      }
    }
    return tickets;
  }

  #takeHold(): Hold | undefined {
    const tickets = this.#tickets();
    const last = this.#holds.at(-1);
    // Output without tickets must not overtake earlier output either.
    if (tickets.every((wanted) => last?.tickets.some((held) => isSameTicket(held, wanted)))) {
      return last;
    }
    const deadlineMs = this.#newDeadlineMs();
    this.#holds.push({ state: 'held', listeners: new Set(), tickets, deadlineMs });
    if (!this.#isWaiting) {
      void this.#awaitHolds();
    }
    return this.#holds.at(-1);
  }

  #newDeadlineMs(): number {
    const isOverdue = this.#overdue.some(({ of, ticket }) => of.gate.stateOf(ticket) === 'held');
    return clock.monotonicMs() + (isOverdue ? overdueHoldMs : maxHoldMs);
  }

  async #awaitHolds(): Promise<void> {
    this.#isWaiting = true;
    for (let [first] = this.#holds; first !== undefined; [first] = this.#holds) {
      for (const { of, ticket } of first.tickets) {
        await of.gate.wait(ticket, first.deadlineMs - clock.monotonicMs());
      }
      this.#settleHolds();
    }
    this.#isWaiting = false;
  }

  /** Returns whether the tickets were released in time. */
  #waitSync(tickets: readonly FileTicket[]): boolean {
    const deadlineMs = this.#newDeadlineMs();
    const areReleased = tickets.every(
      ({ of, ticket }) => of.gate.waitSync(ticket, deadlineMs - clock.monotonicMs()) === 'released',
    );
    if (!areReleased) {
      this.#overdue = tickets;
    }
    this.#settleHolds();
    return areReleased;
  }

  /** Changes all states before it calls a listener, so that a socket can send several writes together. */
  #settleHolds(): void {
    this.#exitIfUndone();
    for (const hold of this.#holds) {
      hold.state = currentStateOf(hold);
      if (hold.state === 'held') {
        break;
      }
      if (hold.state !== 'released') {
        this.#overdue = hold.tickets;
      }
    }
    const settledCount = this.#holds.findLastIndex(({ state }) => state !== 'held') + 1;
    for (const listener of this.#holds.splice(0, settledCount).flatMap(({ listeners }) => [...listeners])) {
      listener();
    }
  }

  /** `beforeExit` prints the reason. The file is never removed, so no later output is released either. */
  #exitIfUndone(): void {
    if (!this.#isExiting && this.#tickets().some(isLost)) {
      this.#isExiting = true;
      process.exit(1);
    }
  }
}

function isSameTicket(one: FileTicket, other: FileTicket): boolean {
  return one.of === other.of && one.ticket.txId === other.ticket.txId;
}

function isLost({ of, ticket }: FileTicket): boolean {
  return of.gate.stateOf(ticket) === 'lost';
}

function currentStateOf({ tickets, deadlineMs }: PendingHold): Hold['state'] {
  const open = tickets.filter(({ of, ticket }) => of.gate.stateOf(ticket) !== 'released');
  if (open.length === 0) {
    return 'released';
  }
  return clock.monotonicMs() < deadlineMs && !open.some(isLost) ? 'held' : unacknowledgedError(open);
}

function unacknowledgedError(tickets: readonly FileTicket[]): QuorateError {
  const lost = tickets.find(isLost);
  if (lost === undefined) {
    return unacknowledgedWritesError(tickets.map(({ of }) => of.file).join(', '));
  }
  const message = `${lost.of.file} was closed or replaced before its last writes were acknowledged. This process exits, because it may have their values in memory`;
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    hint: 'The output gate has sent nothing that depends on them. Start the program again.',
  });
}

function overtakingWriteError(tickets: readonly FileTicket[]): QuorateError {
  const files = tickets.map(({ of }) => of.file).join(', ');
  return new QuorateError(
    'UNAVAILABLE',
    `this write must follow earlier ones to ${files}, which are not acknowledged`,
    {
      hint: 'It has not been committed. Check the bucket or the replicas, and try again.',
    },
  );
}

export function unacknowledgedWritesError(file: string): QuorateError {
  const message = `the last writes to ${file} were not acknowledged within ${maxHoldMs / 1000} s, and may be lost`;
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    hint: 'The output gate has sent nothing that depends on them. Check the bucket or the replicas.',
  });
}
