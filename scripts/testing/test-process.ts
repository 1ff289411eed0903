/** Loaded by the process of each test file. Adds the checks that apply to a whole file, and reports its processor time. */
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';

/** Set by the runner for the processes of test files. */
export const testFileVariable = 'QUORATE_TEST_FILE';

/** Begins the first line that a test file prints, which has its name. */
export const headingPrefix = '▶▶ ';

/** Begins the line of standard error that has the `FileTimes` of a file, as JSON. */
export const timesPrefix = '[times] ';

/** Time limit for each test, in milliseconds. */
export const testTimeoutMs = 6 * 60_000;

/** How long a test file has run. */
export interface FileTimes {
  readonly durationMs: number;
  /** Includes the servers that the file has started. */
  readonly processorMs: number;
}

/** The part of a diagnostic report that lists sockets, processes and timers. */
interface HandleReport {
  readonly libuv: readonly { readonly is_active: boolean; readonly is_referenced: boolean }[];
}

/** Ends a process that has reported nothing for longer than a test may take, and names the handles that keep it alive. */
function endWhenSilent(): void {
  const timer = setTimeout(() => {
    // Resolving the names of addresses can take minutes.
    Object.assign(process.report, { excludeNetwork: true });
    const { libuv } = process.report.getReport() as HandleReport;
    const open = libuv.filter((handle) => handle.is_active && handle.is_referenced);
    writeSync(process.stderr.fd, `this process is still alive because of ${JSON.stringify(open)}\n`);
    process.exit(1);
  }, testTimeoutMs + 10_000).unref();
  const { write } = process.stdout;
  process.stdout.write = (...part: unknown[]) => {
    timer.refresh();
    return Reflect.apply(write, process.stdout, part);
  };
}

/** Makes each primary of this file replay its records on a copy (src/sqlite/apply/replay-check.ts). A difference fails the file. */
function checkReplays(): void {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-replay-'));
  process.env['QUORATE_REPLAY_REPORTS'] = directory;
  process.once('exit', () => {
    const differences = readdirSync(directory).map((report) => readFileSync(path.join(directory, report), 'utf8'));
    rmSync(directory, { recursive: true, force: true });
    if (differences.length > 0) {
      writeSync(process.stderr.fd, `replaying the log of a primary gave other content\n${differences.join('')}\n`);
      process.exitCode = 1;
    }
  });
}

/** Processor time of this process and, on Linux, of the child processes that it has waited for. */
function processorMs(): number {
  const { user, system } = process.cpuUsage();
  const ownMs = (user + system) / 1000;
  if (!existsSync('/proc/self/stat')) {
    return ownMs;
  }
  // The fields after the program's name begin with the third. `cutime` and `cstime` are the 16th and 17th, in hundredths of a second.
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)?.split(' ') ?? [];
  return ownMs + 10 * (Number(fields[13]) + Number(fields[14]));
}

function reportTimes(): void {
  process.once('exit', () => {
    const times: FileTimes = { durationMs: performance.now(), processorMs: processorMs() };
    writeSync(process.stderr.fd, `\n${timesPrefix}${JSON.stringify(times)}\n`);
  });
}

// The threads and child processes of a test inherit the flag that loads this module, so the variable must not reach them.
if (process.env[testFileVariable] !== undefined && process.env['NODE_TEST_CONTEXT'] !== undefined) {
  delete process.env[testFileVariable];
  console.log(`${headingPrefix}${path.relative(process.cwd(), process.argv[1] ?? '')}`);
  endWhenSilent();
  checkReplays();
  reportTimes();
}
