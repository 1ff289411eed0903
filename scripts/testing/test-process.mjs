/** Loaded by each test process. Tells the runner what the events of `node:test` leave out. */
import { existsSync, readFileSync, writeSync } from 'node:fs';
import process from 'node:process';
import { isMainThread } from 'node:worker_threads';

/** Less than the runner waits before it ends the process, in milliseconds. */
const silenceMs = 6 * 60_000;

// A process that has reported nothing for long tells which sockets, processes and timers keep it alive.
const timer = setTimeout(() => {
  // Looking up the names of addresses can take longer than the runner waits.
  process.report.excludeNetwork = true;
  const open = process.report.getReport().libuv.filter((handle) => handle.is_active && handle.is_referenced);
  console.error(`this process is still alive because of ${JSON.stringify(open)}`);
}, silenceMs).unref();

const { write } = process.stdout;
process.stdout.write = (...part) => {
  timer.refresh();
  return write.apply(process.stdout, part);
};

function summarize(error) {
  const cause = error?.cause === undefined ? undefined : summarize(error.cause);
  return { name: error?.name, code: error?.code, message: String(error?.message ?? error), cause };
}

/** Processor time of this process and, on Linux, of the child processes that it has waited for. */
function processorMs() {
  const { user, system } = process.cpuUsage();
  const ownMs = (user + system) / 1000;
  if (!existsSync('/proc/self/stat')) {
    return ownMs;
  }
  // The fields after the program's name begin with the third. `cutime` and `cstime` are the 16th and 17th, in hundredths of a second.
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1).split(' ');
  return ownMs + 10 * (Number(fields[13]) + Number(fields[14]));
}

// `node:test` reports an error outside of a running test only as text, so the runner could not tell its kind. A listener would change how
// Node.js treats such errors. Child processes inherit the flag that loads this file, but their parent is not the runner.
if (process.env.QUORATE_TEST_RUNNER === String(process.ppid)) {
  if (isMainThread) {
    process.once('exit', () => writeSync(process.stderr.fd, `\n[processor] ${Math.round(processorMs())}\n`));
  }
  const { emit } = process;
  process.emit = (event, ...rest) => {
    if (event === 'uncaughtException' || event === 'unhandledRejection') {
      process.stderr.write(`\n[uncaught] ${JSON.stringify(summarize(rest[0]))}\n`);
    }
    return emit.call(process, event, ...rest);
  };
}
