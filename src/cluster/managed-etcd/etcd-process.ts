/**
 * Supervises the etcd child process of this node: restarts it with backoff, kills it when it hangs, and derives from its log why it has
 * ended. "Member" here means a server of the etcd cluster.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { addAbortListener, once } from 'node:events';
import process from 'node:process';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { promisify } from 'node:util';
import { type ErrorCode, QuorateError } from '../../errors/interface.ts';
import {
  type Backoff,
  createBackoff,
  inheritOwnerRecursively,
  type Runtime,
  Schedule,
} from '../../runtime/interface.ts';
import { minorVersionIn } from './etcd-version.ts';

/** Delay before a process that has ended starts again, in milliseconds. */
const restartBackoffMs = { initial: 100, max: 10_000 } as const;
/** Milliseconds between two checks whether the process answers: until it does, and afterwards. */
const checkIntervalMs = { starting: 100, running: 2_000 } as const;
/** A process that does not answer this many checks in a row counts as hung, and is killed. Each check has a time limit. */
const maxSilentChecks = 5;
/** This many failed starts in a row end the wait for the first answer. The predecessor may need a second to free its ports. */
const maxFailedStarts = 6;
/** Replaces `maxFailedStarts` while a joining member cannot reach the others, which may be busy or restarting. */
const maxFailedJoins = 12;
/** Milliseconds for a process to end by itself. */
const stopTimeoutMs = 10_000;

/**
 * Ensures that etcd ends with this process. The shell is replaced by etcd. A background job reads from a pipe, which closes however this
 * process ends, and then kills their process group. It leaves the companion a second to hand over the leadership of etcd. A line on the pipe
 * says that etcd has already ended.
 */
const killWithParentScript = '{ read -r line <&3 || { sleep 1; kill -KILL 0; }; } & exec etcd "$@" 3<&-';

export interface EtcdProcessOptions {
  /** Command-line flags of etcd. */
  readonly flags: readonly string[];
  /** The folder that etcd writes to. */
  readonly dataFolder: string;
  /** Called before each start, because the installed program can change at any time. Returns why it must not start now. */
  readonly checkBeforeStart: () => Promise<QuorateError | undefined>;
  /** Asks the process for any answer; has a time limit. */
  readonly checkLiveness: () => Promise<LivenessResult>;
  /** Called when the other members have removed this one. The process is not started again. */
  readonly onRemoved: () => void;
}

/** `closed`: it does not listen yet, or not any more. `silent`: nothing came in time. */
export type LivenessResult = 'answers' | 'closed' | 'silent';

/** An etcd process, started again whenever it ends or hangs. */
export class EtcdProcess implements AsyncDisposable {
  readonly #options: EtcdProcessOptions;
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #startOutcome = Promise.withResolvers<QuorateError | undefined>();
  #child: ChildProcess | undefined;
  #problem: QuorateError | undefined;
  #damage: QuorateError | undefined;
  #persistentFailure: QuorateError | undefined;
  #failedStarts = 0;
  #supervision: Promise<void> | undefined;

  private constructor(options: EtcdProcessOptions, runtime: Runtime) {
    this.#options = options;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, restartBackoffMs.initial, restartBackoffMs.max);
  }

  static start(options: EtcdProcessOptions, runtime: Runtime): EtcdProcess {
    const started = new EtcdProcess(options, runtime);
    started.#supervision = started.#supervise();
    return started;
  }

  /** Resolves when the process has answered for the first time, or with the reason why it repeatedly has not. */
  get startOutcome(): Promise<QuorateError | undefined> {
    return this.#startOutcome.promise;
  }

  /** Like `startOutcome`, but resolves with CANCELLED as soon as the signal aborts. */
  async awaitStart(signal: AbortSignal | undefined): Promise<QuorateError | undefined> {
    const cancel = () => this.#startOutcome.resolve(new QuorateError('CANCELLED', 'the start of etcd was cancelled'));
    if (signal?.aborted) {
      cancel();
    }
    using _listener = signal && addAbortListener(signal, cancel);
    return await this.startOutcome;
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
    return this.#damage ?? this.#persistentFailure;
  }

  get processId(): number | undefined {
    return this.#child?.pid;
  }

  async #supervise(): Promise<void> {
    do {
      const refusal = await this.#options.checkBeforeStart();
      const problem = refusal ?? (this.#schedule.hasEnded ? stoppedError() : await this.#runOnce());
      if (this.#schedule.hasEnded) {
        return;
      }
      this.#problem = problem;
      if (removedMemberPattern.test(problem.message)) {
        this.#startOutcome.resolve(problem);
        this.#options.onRemoved();
        return;
      }
      this.#recordFailure(problem, { isRefused: refusal !== undefined });
    } while (
      await this.#schedule.pause(this.#damage === undefined ? this.#backoff.nextDelayMs() : restartBackoffMs.max)
    );
  }

  #recordFailure(problem: QuorateError, { isRefused }: { readonly isRefused: boolean }): void {
    const { code, message: reason, hint } = problem;
    const message = isRefused ? 'etcd is not started' : 'etcd has ended; starting it again';
    this.#runtime.logger.warn({ code, reason, hint }, message);
    this.#damage ??= code === 'DATABASE_CORRUPT' ? problem : undefined;
    this.#failedStarts += 1;
    const maxStarts = peersUnreachablePattern.test(reason) ? maxFailedJoins : maxFailedStarts;
    const isPersistent = this.#failedStarts >= maxStarts;
    this.#persistentFailure = isPersistent && !isRefused && code === 'COORDINATOR_UNAVAILABLE' ? problem : undefined;
    if (isRefused || this.#damage !== undefined || isPersistent) {
      this.#startOutcome.resolve(problem);
    }
  }

  /** Resolves with the reason when the process has ended. */
  async #runOnce(): Promise<QuorateError> {
    const flags = [...this.#options.flags, await anySourceAddressFlag()];
    if (this.#schedule.hasEnded) {
      return stoppedError();
    }
    const child = spawn('sh', ['-c', killWithParentScript, 'etcd', ...flags], {
      env: etcdEnvironment(),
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
    const watchdogSchedule = new Schedule(this.#runtime.timers);
    void this.#runWatchdog(child, watchdogSchedule);
    const reason = await new Promise<string>((resolve) => {
      child.once('exit', (code, signal) => resolve(signal ?? `exit code ${code}`));
      child.once('error', ({ message }) => resolve(message));
    });
    watchdogSchedule[Symbol.dispose]();
    lifeline.end('\n');
    await logEnd;
    inheritOwnerRecursively(this.#options.dataFolder);
    this.#child = undefined;
    return problemOf(errors.last ?? reason);
  }

  async #runWatchdog(child: ChildProcess, watchdogSchedule: Schedule): Promise<void> {
    let hasAnswered = false;
    for (let silentChecks = 0; silentChecks < maxSilentChecks;) {
      if (!(await watchdogSchedule.pause(hasAnswered ? checkIntervalMs.running : checkIntervalMs.starting))) {
        return;
      }
      const answer = await this.#options.checkLiveness();
      // etcd creates files at any time, and this process may be killed before etcd ends.
      inheritOwnerRecursively(this.#options.dataFolder);
      silentChecks = answer === 'silent' ? silentChecks + 1 : 0;
      if (answer === 'answers' && !hasAnswered && !watchdogSchedule.hasEnded) {
        hasAnswered = true;
        this.#markHealthy();
      }
    }
    this.#runtime.logger.error({ processId: child.pid }, 'etcd does not answer; killing it');
    child.kill('SIGKILL');
  }

  #markHealthy(): void {
    this.#problem = undefined;
    this.#persistentFailure = undefined;
    this.#failedStarts = 0;
    this.#backoff.reset();
    this.#startOutcome.resolve(undefined);
  }

  /** Forwards etcd's log to the debug log. `last` in the result is its latest error, which says why the process has ended. */
  #readLog(log: Readable): { last: string | undefined } {
    const errors: { last: string | undefined } = { last: undefined };
    createInterface({ input: log }).on('line', (line) => {
      const text = textOfLine(line);
      this.#runtime.logger.debug({ text }, 'etcd');
      // Errors after a removal are only its consequences, and must not hide it.
      if (errorLinePattern.test(line) && !removedMemberPattern.test(errors.last ?? '')) {
        errors.last = text;
      }
    });
    return errors;
  }

  /** Ends the process, and resolves when it is gone. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#startOutcome.resolve(stoppedError());
    const child = this.#child;
    child?.kill('SIGTERM');
    const timer = this.#runtime.timers.after(stopTimeoutMs, () => child?.kill('SIGKILL'));
    await this.#supervision;
    timer.cancel();
  }
}

/**
 * Keeps etcd from comparing the source address of a peer with its certificate: with several networks or NAT, that is not the advertised
 * address. Peers still need a certificate of the authority, like clients. The flag is experimental before version 3.6.
 */
async function anySourceAddressFlag(): Promise<string> {
  const name = 'peer-skip-client-san-verification';
  const help = await promisify(execFile)('etcd', ['--help'], { env: etcdEnvironment() }).catch(() => undefined);
  return `${help?.stdout}${help?.stderr}`.includes(`--${name}`) ? `--${name}` : `--experimental-${name}`;
}

function stoppedError(): QuorateError {
  return new QuorateError('CANCELLED', 'etcd was stopped');
}

/** Lines that can name the reason why etcd ends. The last one does. */
const errorLinePattern = /^panic:|"level":"(error|dpanic|panic|fatal)"|"msg":"server error"/;

/** The text of a line of etcd's log: JSON, or what the program itself prints. */
function textOfLine(line: string): string {
  try {
    const { msg, error } = JSON.parse(line) as { msg?: string; error?: string };
    return [msg, error].filter(Boolean).join(': ');
  } catch {
    return line;
  }
}

const removedMemberPattern = /permanently removed/;
const peersUnreachablePattern = /cannot fetch cluster info/;

/**
 * Known reasons why etcd does not run, with their error codes and hints. Others are reported with etcd's own message and a general hint.
 */
const knownProblems: readonly (readonly [text: RegExp, code: ErrorCode, hint: string])[] = [
  [
    /address already in use/,
    'ADDRESS_IN_USE',
    'If the package of etcd has started a service that nothing uses: systemctl disable --now etcd. Otherwise choose other ports: --etcd-client-port, --etcd-peer-port',
  ],
  [/cannot assign requested address/, 'INVALID_ARGUMENT', 'Use an address of this machine.'],
  [/no space left|quota exceeded/, 'DISK_FULL', 'Free up space; etcd then starts again by itself.'],
  [removedMemberPattern, 'COORDINATOR_UNAVAILABLE', 'This node is no member any more. Let it join the cluster again.'],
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
  const [, code, hint] = knownProblems.find(([pattern]) => pattern.test(text)) ?? [
    undefined,
    'COORDINATOR_UNAVAILABLE' as const,
    'The log has more with --log-level debug.',
  ];
  return new QuorateError(code, `etcd does not run: ${text}`, { hint });
}

/**
 * The environment for etcd. Variables named ETCD_… act as flags, and may be meant for another etcd on this machine. Those of a proxy would
 * divert the traffic between the members.
 */
function etcdEnvironment(): NodeJS.ProcessEnv {
  const others = Object.entries(process.env).filter(([name]) => !/^ETCD_|^(https?|all|grpc)_proxy$/i.test(name));
  // Version 3.4 refuses to start on ARM without this variable, although it is only less tested there.
  return { ...Object.fromEntries(others), ETCD_UNSUPPORTED_ARCH: process.arch };
}

/** The minor version of the installed etcd, such as `3.4`. @throws QuorateError COORDINATOR_UNAVAILABLE if there is none */
export async function installedEtcdVersion(): Promise<string> {
  try {
    const { stdout } = await promisify(execFile)('etcd', ['--version'], { env: etcdEnvironment() });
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
