/**
 * Entry of a reader process, a child process in which the node runs queries so that it can stop them by killing it. It starts a watchdog
 * thread that enforces the memory limit, and then serves the node's requests.
 */
import { flushCompileCache } from 'node:module';
import process from 'node:process';
import { Worker } from 'node:worker_threads';
import { siblingModule } from '../../runtime/interface.ts';
import type { WatchdogOptions } from './reader-messages.ts';

const emitWarning = process.emitWarning;

/** Hides only the warning that node:sqlite is experimental, which some versions of Node print. */
process.emitWarning = (warning: string | Error, ...rest: unknown[]) => {
  const text = typeof warning === 'string' ? warning : warning.message;
  if (!text.startsWith('SQLite is an experimental feature')) {
    Reflect.apply(emitWarning, process, [warning, ...rest]);
  }
};

// Ctrl-C reaches all processes of a terminal, but the node decides when its readers end.
process.on('SIGINT', () => {});
process.on('SIGTERM', () => {});

const watchdogOptions: WatchdogOptions = { nodeProcessId: Number(process.argv[3]), maxBytes: Number(process.argv[2]) };
const watchdog = new Worker(siblingModule('reader-watchdog', import.meta.url), {
  workerData: watchdogOptions,
  execArgv: [],
  resourceLimits: { maxOldGenerationSizeMb: 32, maxYoungGenerationSizeMb: 2, stackSizeMb: 1 },
});
watchdog.unref();

const { serveReads } = await import('./reader-host.ts');
serveReads();

// Node.js writes its cache of compiled code when a process exits, but reader processes are killed. Each would compile everything again.
flushCompileCache();
