/** Loaded by each test process. Tells the runner what the events of `node:test` leave out. */
import process from 'node:process';

/** Less than the runner waits before it ends the process, in milliseconds. */
const silenceMs = 6 * 60_000;

// A process that has reported nothing for long tells which sockets, processes and timers keep it alive.
const timer = setTimeout(() => {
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

// `node:test` reports an error outside of a running test only as text, so the runner could not tell its kind. A listener would change how
// Node.js treats such errors. Child processes inherit the flag that loads this file, but their parent is not the runner.
if (process.env.QUORATE_TEST_RUNNER === String(process.ppid)) {
  const { emit } = process;
  process.emit = (event, ...rest) => {
    if (event === 'uncaughtException' || event === 'unhandledRejection') {
      process.stderr.write(`\n[uncaught] ${JSON.stringify(summarize(rest[0]))}\n`);
    }
    return emit.call(process, event, ...rest);
  };
}
