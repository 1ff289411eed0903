import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { addAbortListener, once } from 'node:events';
import process from 'node:process';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { promisify } from 'node:util';
import { type ErrorCode, QuorateError } from '../../errors/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../../runtime/interface.ts';
import { minorVersionIn } from './etcd-version.ts';

/** Delay before a process that has ended starts again, in milliseconds. */
const restartMs = { first: 100, longest: 10_000 } as const;
/** Milliseconds between two checks whether the process answers: until it does, and afterwards. */
const checkMs = { starting: 100, running: 2_000 } as const;
/** A process that does not answer this many checks in a row counts as hung, and is killed. Each check has a time limit. */
const maxSilentChecks = 5;
/** This many failed starts in a row end the wait for the first answer. The predecessor may need a moment to free its ports. */
const maxFailedStarts = 5;
/** Replaces `maxFailedStarts` while a joining member cannot reach the others, which may be busy or restarting. */
const maxFailedJoins = 12;
/** Milliseconds for a process to end by itself. */
const stopMs = 10_000;

/**
 * Ensures that etcd never outlives this process. The shell is replaced by etcd, so both have one process id. A background job reads from a
 * pipe, which closes however this process ends, and then kills etcd. A line on the pipe says that etcd has already ended.
 */
const script = '{ read -r line <&3 || kill -KILL $$; } & exec etcd "$@" 3<&-';

export interface EtcdProcessOptions {
  readonly flags: readonly string[];
  /** Called before each start, because the installed program can change at any time. Returns why it must not start now. */
  readonly refuseStart: () => Promise<QuorateError | undefined>;
  /** Asks the process for any answer; has a time limit. */
  readonly check: () => Promise<ProcessAnswer>;
  /** Called when the other members have removed this one. The process is not started again. */
  readonly onRemoved: () => void;
}

/** `closed`: it does not listen yet, or not any more. `silent`: nothing came in time. */
export type ProcessAnswer = 'answers' | 'closed' | 'silent';

/** An etcd process, started again whenever it ends or hangs. */
export class EtcdProcess implements AsyncDisposable {
  readonly #options: EtcdProcessOptions;
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #begun = Promise.withResolvers<QuorateError | undefined>();
  #child: ChildProcess | undefined;
  #problem: QuorateError | undefined;
  #damage: QuorateError | undefined;
  #lastingFailure: QuorateError | undefined;
  #failedStarts = 0;
  #running: Promise<void> | undefined;

  private constructor(options: EtcdProcessOptions, runtime: Runtime) {
    this.#options = options;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, restartMs.first, restartMs.longest);
  }

  static start(options: EtcdProcessOptions, runtime: Runtime): EtcdProcess {
    const started = new EtcdProcess(options, runtime);
    started.#running = started.#run();
    return started;
  }

  /** Resolves when the process has answered for the first time, or with the reason why it repeatedly has not. */
  get begun(): Promise<QuorateError | undefined> {
    return this.#begun.promise;
  }

  /** Like `begun`, but resolves with CANCELLED as soon as the signal aborts. */
  async begunUnless(signal: AbortSignal | undefined): Promise<QuorateError | undefined> {
    const cancel = () => this.#begun.resolve(new QuorateError('CANCELLED', 'the start of etcd was cancelled'));
    if (signal?.aborted) {
      cancel();
    }
    using _listener = signal && addAbortListener(signal, cancel);
    return await this.begun;
  }

  /** Why etcd does not run or answer; undefined while it does. */
  get problem(): QuorateError | undefined {
    return this.#problem;
  }

  /**
   * Set once etcd has ended because its data is damaged, or lacks entries that it has acknowledged. Restarting does not help then. etcd has
   * many messages for damage, so any reason without a known remedy also counts, as long as it makes every start fail.
   */
  get damage(): QuorateError | undefined {
    return this.#damage ?? this.#lastingFailure;
  }

  get processId(): number | undefined {
    return this.#child?.pid;
  }

  async #run(): Promise<void> {
    do {
      const refusal = await this.#options.refuseStart();
      const problem = refusal ?? (this.#schedule.hasEnded ? stopped() : await this.#runOnce());
      if (this.#schedule.hasEnded) {
        return;
      }
      this.#problem = problem;
      if (wasRemoved.test(problem.message)) {
        this.#begun.resolve(problem);
        this.#options.onRemoved();
        return;
      }
      this.#recordFailure(problem, { isRefused: refusal !== undefined });
    } while (await this.#schedule.pause(this.#damage === undefined ? this.#backoff.nextDelayMs() : restartMs.longest));
  }

  #recordFailure(problem: QuorateError, { isRefused }: { readonly isRefused: boolean }): void {
    const { code, message: reason, hint } = problem;
    const message = isRefused ? 'etcd is not started' : 'etcd has ended; starting it again';
    this.#runtime.logger.warn({ code, reason, hint }, message);
    this.#damage ??= code === 'DATABASE_CORRUPT' ? problem : undefined;
    this.#failedStarts += 1;
    const maxStarts = hasNotReachedOthers.test(reason) ? maxFailedJoins : maxFailedStarts;
    const isLasting = this.#failedStarts >= maxStarts;
    this.#lastingFailure = isLasting && !isRefused && code === 'COORDINATOR_UNAVAILABLE' ? problem : undefined;
    if (isRefused || this.#damage !== undefined || isLasting) {
      this.#begun.resolve(problem);
    }
  }

  /** Resolves with the reason when the process has ended. */
  async #runOnce(): Promise<QuorateError> {
    const flags = [...this.#options.flags, await anySourceAddressFlag()];
    if (this.#schedule.hasEnded) {
      return stopped();
    }
    const child = spawn('sh', ['-c', script, 'etcd', ...flags], {
      env: environment(),
      // etcd gets its own session, so that Ctrl-C in a terminal reaches only this process, which stops etcd last.
      detached: true,
      stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
    });
    this.#child = child;
    const errors = this.#readLog(child.stderr as Readable);
    const logEnd = once(child, 'close');
    // The pipe is not etcd's standard input, because Node.js closes that as soon as etcd has ended.
    const lifeline = child.stdio[3] as Writable;
    // The other end is closed when the shell was killed.
    lifeline.on('error', () => {});
    const watch = new Schedule(this.#runtime.timers);
    void this.#runWatchdog(child, watch);
    const reason = await new Promise<string>((resolve) => {
      child.once('exit', (code, signal) => resolve(signal ?? `exit code ${code}`));
      child.once('error', ({ message }) => resolve(message));
    });
    watch[Symbol.dispose]();
    lifeline.end('\n');
    await logEnd;
    this.#child = undefined;
    return problemOf(errors.last ?? reason);
  }

  async #runWatchdog(child: ChildProcess, watch: Schedule): Promise<void> {
    let hasAnswered = false;
    for (let silent = 0; silent < maxSilentChecks; ) {
      if (!(await watch.pause(hasAnswered ? checkMs.running : checkMs.starting))) {
        return;
      }
      const answer = await this.#options.check();
      silent = answer === 'silent' ? silent + 1 : 0;
      if (answer === 'answers' && !hasAnswered && !watch.hasEnded) {
        hasAnswered = true;
        this.#markHealthy();
      }
    }
    this.#runtime.logger.error({ processId: child.pid }, 'etcd does not answer; killing it');
    child.kill('SIGKILL');
  }

  #markHealthy(): void {
    this.#problem = undefined;
    this.#lastingFailure = undefined;
    this.#failedStarts = 0;
    this.#backoff.reset();
    this.#begun.resolve(undefined);
  }

  /** Forwards etcd's log to the debug log. `last` in the result is its latest error, which says why the process has ended. */
  #readLog(log: Readable): { last: string | undefined } {
    const errors: { last: string | undefined } = { last: undefined };
    createInterface({ input: log }).on('line', (line) => {
      const text = textOfLine(line);
      this.#runtime.logger.debug({ text }, 'etcd');
      // Errors after a removal are only its consequences, and must not hide it.
      if (isError.test(line) && !wasRemoved.test(errors.last ?? '')) {
        errors.last = text;
      }
    });
    return errors;
  }

  /** Ends the process, and resolves when it is gone. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#begun.resolve(stopped());
    const child = this.#child;
    child?.kill('SIGTERM');
    const timer = this.#runtime.timers.after(stopMs, () => child?.kill('SIGKILL'));
    await this.#running;
    timer.cancel();
  }
}

/**
 * Keeps etcd from comparing the source address of a peer with its certificate: with several networks or NAT, that is not the advertised
 * address. Peers still need a certificate of the authority, like clients. The flag is experimental before version 3.6.
 */
async function anySourceAddressFlag(): Promise<string> {
  const name = 'peer-skip-client-san-verification';
  const help = await promisify(execFile)('etcd', ['--help'], { env: environment() }).catch(() => undefined);
  return `${help?.stdout}${help?.stderr}`.includes(`--${name}`) ? `--${name}` : `--experimental-${name}`;
}

function stopped(): QuorateError {
  return new QuorateError('CANCELLED', 'etcd was stopped');
}

/** Lines that can name the reason why etcd ends. The last one does. */
const isError = /^panic:|"level":"(error|dpanic|panic|fatal)"|"msg":"server error"/;

/** The text of a line of etcd's log: JSON, or what the program itself prints. */
function textOfLine(line: string): string {
  try {
    const { msg, error } = JSON.parse(line) as { msg?: string; error?: string };
    return [msg, error].filter(Boolean).join(': ');
  } catch {
    return line;
  }
}

const wasRemoved = /permanently removed/;
const hasNotReachedOthers = /cannot fetch cluster info/;

/**
 * Known reasons why etcd does not run, with their error codes and hints. Others are reported with etcd's own message and a general hint.
 */
const problems: readonly (readonly [text: RegExp, code: ErrorCode, hint: string])[] = [
  [
    /address already in use/,
    'ADDRESS_IN_USE',
    'If the package of etcd has started a service that nothing uses: systemctl disable --now etcd. Otherwise choose other ports: --etcd-client-port, --etcd-peer-port',
  ],
  [/cannot assign requested address/, 'INVALID_ARGUMENT', 'Use an address of this machine.'],
  [/no space left|quota exceeded/, 'DISK_FULL', 'Free up space; etcd then starts again by itself.'],
  [wasRemoved, 'COORDINATOR_UNAVAILABLE', 'This node is no member any more. Let it join the cluster again.'],
  [
    /downgrade|minimum required version|incompatible/,
    'FORMAT_VERSION',
    'A later version of etcd has written the data. Install that version again.',
  ],
  [
    /is out of range \[lastIndex|conflict with committed entry|crc mismatch|max entry size limit|invalid database|failed to open database|checksum error|failed to recover v3 backend/,
    'DATABASE_CORRUPT',
    'This node replaces its member as soon as the others have a majority. If they never will: quorate cluster recover',
  ],
];

function problemOf(text: string): QuorateError {
  const [, code, hint] = problems.find(([pattern]) => pattern.test(text)) ?? [
    undefined,
    'COORDINATOR_UNAVAILABLE' as const,
    'The log has more with --log-level debug.',
  ];
  return new QuorateError(code, `etcd does not run: ${text}`, { hint });
}

/** The environment for etcd, without variables named ETCD_…: they act as flags, and may be meant for another etcd on this machine. */
function environment(): NodeJS.ProcessEnv {
  const others = Object.entries(process.env).filter(([name]) => !name.startsWith('ETCD_'));
  // Version 3.4 refuses to start on ARM without this variable, although it is only less tested there.
  return { ...Object.fromEntries(others), ETCD_UNSUPPORTED_ARCH: process.arch };
}

/** The minor version of the installed etcd, such as `3.4`. @throws QuorateError COORDINATOR_UNAVAILABLE if there is none */
export async function installedEtcd(): Promise<string> {
  try {
    const { stdout } = await promisify(execFile)('etcd', ['--version'], { env: environment() });
    const version = minorVersionIn(stdout);
    if (version === undefined) {
      throw new Error('it does not tell its version');
    }
    return version;
  } catch (cause) {
    throw new QuorateError('COORDINATOR_UNAVAILABLE', `cannot run etcd: ${(cause as Error).message}`, {
      cause,
      hint: 'Install it, version 3.4 or newer: apt-get install etcd-server, or https://etcd.io/docs/latest/install/',
    });
  }
}
