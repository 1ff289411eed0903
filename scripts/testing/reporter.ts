/**
 * The reporter that `node --test` runs with. It prints what the reporter `spec` prints, and ends with `N passed, N failed`. Unlike in the
 * totals of Node.js, a file also fails if one of its hooks fails, if it has no test, or if its process exits before the last test.
 */
import path from 'node:path';
import { Readable } from 'node:stream';
import { spec, type TestEvent } from 'node:test/reporters';
import { inspect } from 'node:util';
import { type FileTimes, headingPrefix, timesPrefix } from './test-process.ts';
import { describeTimeProfile } from './time-profile.ts';

/** If this variable is set, the report shows where the time went. */
export const profileVariable = 'QUORATE_TEST_PROFILE';

type TestEnd = Extract<TestEvent, { type: 'test:pass' | 'test:fail' }>;

/** What one test file has reported. */
class FileResults {
  readonly name: string;
  readonly skipped: string[] = [];
  passed = 0;
  processorMs = 0;
  #failedTests = 0;
  /** Whether anything has failed, including suites, hooks and the process. */
  #hasFailure = false;
  /** Whether the file has reported its totals, which it does only after its last test. */
  #isComplete = false;

  constructor(name: string) {
    this.name = name;
  }

  get failed(): number {
    return Math.max(this.#failedTests, this.#hasFailure || !this.#isComplete ? 1 : 0);
  }

  describeFailure(): string {
    const reason = this.#hasFailure ? '' : ' has no test, or exited before its last one';
    const seed = process.env['QUORATE_SEED'];
    return `failed: ${this.name}${reason}${seed ? `; to repeat it: QUORATE_SEED=${seed} npm test -- ${this.name}` : ''}`;
  }

  /** Records an event. Returns what people should see instead, if anything. */
  take(event: TestEvent): TestEvent | undefined {
    switch (event.type) {
      case 'test:pass':
      case 'test:fail':
        this.#count(event);
        return event;
      case 'test:summary':
        // The totals of the whole run name no file.
        this.#isComplete ||= event.data.file !== undefined;
        return undefined;
      case 'test:stderr':
        return this.#takeErrorOutput(event);
      case 'test:diagnostic':
        // Errors after the end of a test appear nowhere else.
        return event.data.message.startsWith('Error: ') ? event : undefined;
      default:
        return event;
    }
  }

  #count({ type, data }: TestEnd): void {
    // Node.js reports the process and the hooks of a file as a test with the name of the file.
    const isTest = data.details.type !== 'suite' && path.resolve(data.name) !== path.resolve(this.name);
    if (data.todo !== undefined || (type === 'test:pass' && data.skip !== undefined)) {
      this.skipped.push(`skipped: ${this.name} › ${data.name}${typeof data.skip === 'string' ? `: ${data.skip}` : ''}`);
    } else if (type === 'test:fail') {
      this.#hasFailure = true;
      this.#failedTests += isTest ? 1 : 0;
    } else {
      this.passed += isTest ? 1 : 0;
    }
  }

  #takeErrorOutput(event: Extract<TestEvent, { type: 'test:stderr' }>): TestEvent | undefined {
    const { message } = event.data;
    if (!message.startsWith(timesPrefix)) {
      return message.trim() === '' ? undefined : event;
    }
    const { durationMs, processorMs }: FileTimes = JSON.parse(message.slice(timesPrefix.length));
    this.processorMs = processorMs;
    const times = `${(durationMs / 1000).toFixed(1)} s, ${(processorMs / 1000).toFixed(1)} s of processor time`;
    return { ...event, data: { ...event.data, message: `(${this.name}: ${times})\n` } };
  }
}

/** Adds each event to the results of its file. Node.js reports one file after the other, although several run at a time. */
async function* collect(events: AsyncIterable<TestEvent>, files: FileResults[]): AsyncGenerator<TestEvent> {
  for await (const event of events) {
    if (event.type === 'test:stdout' && event.data.message.startsWith(headingPrefix)) {
      const [name = ''] = event.data.message.slice(headingPrefix.length).split('\n');
      files.push(new FileResults(name));
    }
    const file = files.at(-1);
    const shown = file === undefined ? event : file.take(event);
    if (shown !== undefined) {
      yield shown;
    }
    if (event.type === 'test:fail') {
      // `spec` prints errors only at the end, which can be an hour later.
      const { error } = event.data.details;
      yield {
        type: 'test:stdout',
        data: { file: file?.name ?? '', message: `${inspect(error.cause ?? error.message)}\n` },
      };
    }
  }
}

/** Turns the events of a run into its report. */
// biome-ignore lint/style/noDefaultExport: Node.js loads the default export of a reporter.
export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const files: FileResults[] = [];
  yield* Readable.from(collect(events, files)).compose(spec);
  const passed = files.reduce((sum, file) => sum + file.passed, 0);
  const failed = files.reduce((sum, file) => sum + file.failed, 0);
  const lines = [
    ...(process.env[profileVariable] ? describeTimeProfile(files, performance.now()) : []),
    ...files.flatMap((file) => file.skipped),
    ...files.filter((file) => file.failed > 0).map((file) => file.describeFailure()),
    `${passed} passed, ${failed} failed`,
  ];
  yield `${lines.join('\n')}\n`;
  if (failed > 0 || passed === 0) {
    process.exitCode = 1;
  }
}
