/** Runs one test file in a process of its own, and collects what has failed. */
import { mkdtempDisposableSync, readdirSync, readFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { run } from 'node:test';
import { spec, type TestEvent } from 'node:test/reporters';
import { createBuildsFolder } from '../../test/built-once.ts';
import { damagePrefix } from '../../test/failures.ts';
import { isTransient } from './failure-kinds.ts';
import { root } from './selection.ts';

/** Variables that the runner sets for all tests and the processes that they start. */
const testEnvironment: Readonly<Record<string, string>> = {
  QUORATE_TEST_RUNNER: String(process.pid),
  QUORATE_TEST_BUILDS: createBuildsFolder(),
};

const nodeFlags = [
  '--conditions=quorate-source',
  // A large young generation saves 8 % of the processor time of simulations: collecting garbage copies less.
  '--min-semi-space-size=16',
  `--import=${new URL('test-process.mjs', import.meta.url).href}`,
];

/** Begins the lines of standard error in which test-process.mjs reports an uncaught error. */
const uncaughtPrefix = '[uncaught] ';

/** Begins the line in which test-process.mjs reports the processor time of a file, in milliseconds. */
const processorPrefix = '[processor] ';

/** Time limit for each test. */
const timeoutMs = 6 * 60_000;

/** A file is stopped when none of its tests has ended for this time: on a slow machine, all of them together take long. */
const fileTimeoutMs = timeoutMs + 10_000;

/** How `node:test` marks a test that has run out of time, or has failed only because of another one or of its file. */
const indirectFailures: ReadonlySet<unknown> = new Set([
  'testTimeoutFailure',
  'testAborted',
  'cancelledByParent',
  'subtestsFailed',
]);

/**
 * Finds hooks of a file or suite, and servers or variables at its top level. With any of them, a test may rely on what earlier tests
 * have left.
 */
const sharedState =
  /^import \{[^}]*\b(before|after)\b[^}]*\} from 'node:test'|^(let |await |(await )?using |const .*= (await |new |\[\];|\{\};))/m;

export interface TestCounts {
  readonly passed: number;
  readonly failed: number;
}

/** A test that can be selected by its name. Its subtests belong to it. */
export interface TestResult {
  /** The names of its suites and its own, joined by spaces. */
  readonly name: string;
  readonly hasPassed: boolean;
}

export interface FileOutcome extends TestCounts {
  /** Relative to the root. */
  readonly name: string;
  /** In the order of the file. */
  readonly tests: readonly TestResult[];
  /** Whether something other than a test has failed, such as a hook or the process. Later tests may then not have run. */
  readonly hasFailedOutsideTests: boolean;
  /** Why no test of this file may be repeated. Empty if all failures are transient. */
  readonly finalReasons: readonly string[];
  readonly hasSharedState: boolean;
  readonly durationMs: number;
  /** Processor time of the file and its servers; 0 if its process was killed. */
  readonly processorMs: number;
  /** Output of the reporter. */
  readonly text: string;
}

type Ended = Extract<TestEvent, { type: 'test:pass' | 'test:fail' }>;

type Completed = Extract<TestEvent, { type: 'test:complete' }>['data'];

/** Runs all tests of a file, or those with the given names. Cancelled tests, and files that hang or run no test, count as failed. */
export async function runFile(name: string, only?: readonly string[]): Promise<FileOutcome> {
  const file = path.join(root, name);
  const startMs = performance.now();
  const stalled = new AbortController();
  const timer = setTimeout(() => stalled.abort(), fileTimeoutMs);
  using reports = mkdtempDisposableSync(path.join(os.tmpdir(), 'quorate-replay-'));
  const stream = run({
    files: [file],
    execArgv: nodeFlags,
    // With this variable, each primary checks its records on a copy: src/sqlite/capture/replay-check.ts.
    env: { ...process.env, ...testEnvironment, QUORATE_REPLAY_REPORTS: reports.path },
    testNamePatterns: only?.map(exactly),
    timeout: timeoutMs,
    signal: stalled.signal,
  });
  stream.on('test:complete', () => timer.refresh());
  const results = new FileResults(file);
  let text = '';
  for await (const part of stream.compose((events) => results.read(events)).compose(spec)) {
    text += part;
  }
  clearTimeout(timer);
  if (stalled.signal.aborted) {
    const remark = results.hasBegunToExit ? '; its process hangs after the event "exit"' : '';
    text += `✖ ${name} was stopped: no test has ended for ${fileTimeoutMs / 1000} s${remark}\n`;
  } else if (results.isEmpty) {
    text += `✖ ${name} has run no test\n`;
  }
  const differences = readdirSync(reports.path).map((report) => readFileSync(path.join(reports.path, report), 'utf8'));
  if (differences.length > 0) {
    text += `✖ ${name}: replaying the log of a primary gave other content\n${differences.join('')}`;
    results.failFinally('the log of a primary differs from its content');
  }
  const durationMs = performance.now() - startMs;
  return {
    name,
    ...results.summarize({ wasStopped: stalled.signal.aborted }),
    durationMs,
    text: `${name} (${(durationMs / 1000).toFixed(0)} s)\n${text}`,
  };
}

function exactly(name: string): RegExp {
  return new RegExp(`^${name.trim().replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')}$`);
}

/** Follows the events of one file. */
class FileResults {
  readonly #file: string;
  readonly #hasSharedState: boolean;
  /** By level of nesting: the tests whose parent has not been reported yet. A parent is reported after its children. */
  readonly #levels: TestResult[][] = [[]];
  readonly #finalReasons = new Set<string>();
  #counts: TestCounts = { passed: 0, failed: 0 };
  #hasReportedTests = false;
  #hasFailed = false;
  #hasFailedOutsideTests = false;
  #hasProcessFailed = false;
  #hasUncaughtError = false;
  #processorMs = 0;
  /** The first damage that a server has logged during the running test, or on a shared server at any time. */
  #damage: string | undefined;

  constructor(file: string) {
    this.#file = file;
    this.#hasSharedState = sharedState.test(readFileSync(file, 'utf8'));
  }

  get isEmpty(): boolean {
    return !this.#hasFailed && !this.#hasReportedTests;
  }

  get hasBegunToExit(): boolean {
    return this.#processorMs > 0;
  }

  /** Yields the events that people should see. Totals are left out, because only those of the whole run are printed. */
  async *read(events: AsyncIterable<TestEvent>): AsyncGenerator<TestEvent> {
    for await (const event of events) {
      if (this.#take(event)) {
        yield event;
      }
    }
  }

  /** Fails the file for a reason that none of its tests has seen. */
  failFinally(reason: string): void {
    this.#hasFailed = true;
    this.#finalReasons.add(reason);
  }

  summarize({ wasStopped }: { wasStopped: boolean }): Omit<FileOutcome, 'name' | 'durationMs' | 'text'> {
    const finalReasons = [...this.#finalReasons];
    if (this.#damage !== undefined) {
      finalReasons.push(`a server has logged ${this.#damage}`);
    }
    if (!wasStopped && (this.isEmpty || (this.#hasProcessFailed && !this.#hasUncaughtError))) {
      finalReasons.push('the process has ended without a known reason');
    }
    const hasFailedOutsideTests = this.#hasFailedOutsideTests || this.#hasUncaughtError || wasStopped;
    // The totals of `node:test` leave out hooks of a file that fail.
    const minimumFailed = this.#hasFailed || wasStopped || this.isEmpty ? 1 : 0;
    return {
      passed: this.isEmpty ? 0 : this.#counts.passed,
      failed: Math.max(minimumFailed, this.#counts.failed),
      tests: this.#levels[0] ?? [],
      hasFailedOutsideTests,
      finalReasons,
      hasSharedState: this.#hasSharedState,
      processorMs: this.#processorMs,
    };
  }

  /** Returns whether the event is shown. */
  #take(event: TestEvent): boolean {
    switch (event.type) {
      case 'test:pass':
      case 'test:fail':
        this.#add(event);
        return true;
      case 'test:complete':
        // Unlike `test:fail`, this event does not wait for earlier tests, which may hang.
        this.#classify(event.data);
        return true;
      case 'test:stderr':
        return !this.#takeNote(event.data.message);
      case 'test:summary': {
        const { tests, passed, skipped, todo } = event.data.counts;
        this.#counts = { passed, failed: tests - passed - skipped - todo };
        return false;
      }
      case 'test:diagnostic':
        // Errors after the end of a test appear nowhere else.
        return event.data.message.startsWith('Error: ');
      default:
        return true;
    }
  }

  #add({ type, data }: Ended): void {
    const hasPassed = type === 'test:pass' || data.todo !== undefined;
    const isSuite = data.details.type === 'suite';
    const children = this.#levels.splice(data.nesting + 1).flat();
    if (!hasPassed) {
      this.#hasFailed = true;
      this.#classify(data as Completed);
      this.#hasFailedOutsideTests ||= data.name === this.#file || (isSuite && failureTypeOf(data) !== 'subtestsFailed');
    }
    // The process, the hooks of a file, and a file without tests are reported as a test with the name of the file.
    if (data.name === this.#file) {
      return;
    }
    this.#hasReportedTests = true;
    const inSuite = children.map((child) => ({ ...child, name: `${data.name} ${child.name}` }));
    const siblings = this.#levels[data.nesting] ?? [];
    this.#levels[data.nesting] = [...siblings, ...(isSuite ? inSuite : [{ name: data.name, hasPassed }])];
    if (data.nesting === 0 && !this.#hasFailed && !this.#hasSharedState) {
      this.#damage = undefined;
    }
  }

  #classify(data: Completed): void {
    const { error } = data.details;
    if (error === undefined || data.todo !== undefined || indirectFailures.has(failureTypeOf(data))) {
      return;
    }
    if ('exitCode' in error) {
      this.#hasProcessFailed = true;
    } else if (!isTransient(error.cause)) {
      this.#finalReasons.add(`"${data.name}" has failed for a reason other than a time-out or unavailability`);
    }
  }

  /** Returns whether the line is meant for the runner. */
  #takeNote(line: string): boolean {
    if (line.startsWith(damagePrefix)) {
      this.#damage ??= line.slice(damagePrefix.length).trim();
      return true;
    }
    if (line.startsWith(processorPrefix)) {
      this.#processorMs = Number(line.slice(processorPrefix.length));
      return true;
    }
    if (line.startsWith(uncaughtPrefix)) {
      this.#hasUncaughtError = true;
      if (!isTransient(parseNote(line.slice(uncaughtPrefix.length)))) {
        this.#finalReasons.add('an uncaught error is neither a time-out nor unavailability');
      }
      return true;
    }
    return line.trim() === '';
  }
}

function failureTypeOf({ details }: { readonly details: object }): unknown {
  return (details as { error?: { failureType?: string } }).error?.failureType;
}

/** A process that ends while it writes leaves half a line. */
function parseNote(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
