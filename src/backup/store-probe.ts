/** Checks that a store can decide a race between writers, on which leases and fences rely. */
import { QuorateError } from '../errors/interface.ts';
import type { Random } from '../runtime/interface.ts';
import type { ObjectStore } from './types.ts';

/** Some stores check the condition before they write, so that they refuse a later writer but not a simultaneous one. */
const races = 3;
const writersPerRace = 4;

interface ProbeOptions {
  readonly store: ObjectStore;
  /** Prefix of the keys of the probe, whose objects are deleted afterwards. */
  readonly prefix: string;
  readonly random: Random;
  /** Sends a request, and repeats it after temporary failures. */
  readonly send: <Result>(request: (signal: AbortSignal) => Promise<Result>) => Promise<Result>;
}

/** @throws QuorateError BACKUP_REFUSED if the store ignores or refuses conditional writes; the errors of `send` */
export async function probeStore(options: ProbeOptions): Promise<void> {
  await Promise.all(Array.from({ length: races }, () => race(options)));
}

async function race({ store, prefix, random, send }: ProbeOptions): Promise<void> {
  const key = prefix + Buffer.from(random.bytes(8)).toString('hex');
  const contents = Array.from({ length: writersPerRace }, (_, writer) => Buffer.from(`writer ${writer}`));
  try {
    const results = await Promise.all(contents.map((content) => send((signal) => store.create(key, content, signal))));
    const [winner, ...otherWinners] = contents.filter((_, writer) => results[writer]);
    if (winner === undefined || otherWinners.length > 0) {
      const winners = results.filter(Boolean).length;
      throw unfitStore(store, `${winners} of ${writersPerRace} racing writers have created the same object`);
    }
    const stored = await send((signal) => store.read(key, signal));
    if (stored === undefined || !winner.equals(stored)) {
      throw unfitStore(store, 'a read after a race does not return what the winner has written');
    }
  } finally {
    // A store that does not allow deletions only keeps a few bytes.
    store.delete(key).catch(() => {});
  }
}

function unfitStore({ name }: ObjectStore, reason: string): QuorateError {
  return new QuorateError('BACKUP_REFUSED', `${name} cannot keep two writers apart: ${reason}`, {
    hint: 'Use a store whose conditional writes (If-None-Match) are atomic; docs/bucket.md lists some.',
  });
}
