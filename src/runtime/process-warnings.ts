/** `process.emitWarning` prints in a later tick, which never comes in a program that calls `process.exit()` or throws first. */
import process from 'node:process';
import { BoundedCache } from './bounded-cache.ts';

/** Maximum number of warnings that wait for their tick, and of those that `warnOnce` remembers. */
const maxWarnings = 1_000;

const unprinted = new BoundedCache<string, true>(maxWarnings);
const known = new BoundedCache<string, true>(maxWarnings);

/** Like `process.emitWarning`, but also prints the warning if the process ends first. */
export function warn(message: string, options?: NodeJS.EmitWarningOptions): void {
  // Only this flag tells that the event `exit` has begun, after which new listeners are not called.
  if (Reflect.get(process, '_exiting') === true) {
    print(message);
    return;
  }
  process.emitWarning(message, options);
  if (unprinted.size === 0) {
    // A node does not close at exit while a later listener could still write.
    process.prependOnceListener('exit', printRest);
  }
  unprinted.set(message, true);
  process.nextTick(() => {
    unprinted.delete(message);
    if (unprinted.size === 0) {
      process.off('exit', printRest);
    }
  });
}

/** Warns of a lasting problem, which a program finds again at each open or close. */
export function warnOnce(message: string): void {
  if (!known.has(message)) {
    known.set(message, true);
    warn(message, { type: 'QuorateWarning' });
  }
}

function printRest(): void {
  for (const message of unprinted.keys()) {
    print(message);
  }
}

function print(message: string): void {
  process.stderr.write(`QuorateWarning: ${message}\n`);
}
