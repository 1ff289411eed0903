/**
 * Entry of the worker thread that runs a resolver: a user's function that decides conflicts between the primaries of a multi-primary
 * database. The writer thread blocks on the shared flag `answered` until each answer was posted.
 */
import process from 'node:process';
import { parentPort, workerData } from 'node:worker_threads';
import type { ResolverAnswer, ResolverWorkerData } from './resolver-functions.ts';

const { url, port, answered } = workerData as ResolverWorkerData;

// Node.js warns about TypeScript outside a package.
process.emitWarning = () => {};
const { default: resolve } = (await import(url)) as { readonly default: (conflict: unknown) => unknown };
if (typeof resolve !== 'function') {
  throw new TypeError('its default export is not a function');
}

async function answer(conflict: unknown): Promise<void> {
  const post = (message: ResolverAnswer) => port.postMessage(message);
  try {
    post({ row: await resolve(conflict) });
  } catch (error) {
    post({ error: error instanceof Error ? error.message : String(error) });
  }
  Atomics.store(answered, 0, 1);
  Atomics.notify(answered, 0);
}

port.on('message', (conflict) => void answer(conflict));
parentPort?.postMessage('started');
