/** A process with a coordinator of its own, which does what its parent asks for, one request in a line. */
import { createInterface } from 'node:readline';
import { type Coordinator, type CoordinatorSettings, openCoordinator } from '../../src/cluster/interface.ts';
import { LocalCoordinator } from '../../src/cluster/local-coordinator.ts';
import { asQuorateError, assertInvariant } from '../../src/errors/interface.ts';
import { createNodeRuntime, type Machine, machine } from '../../src/runtime/interface.ts';

export type ProcessRequest =
  | { readonly kind: 'put'; readonly key: string; readonly value: string }
  /** Of a `local` coordinator. */
  | { readonly kind: 'stop-in-next-change' }
  | { readonly kind: 'count'; readonly key: string; readonly times: number };

export type ProcessAnswer =
  { readonly kind: 'done'; readonly value: unknown } | { readonly kind: 'failed'; readonly code: string };

const settings = JSON.parse(process.argv[2] as string) as CoordinatorSettings;
let stopsInChange = false;
/** The id of the file is checked in the middle of each change. */
const stoppingMachine: Machine = {
  ...machine,
  fileId: (filePath) => {
    if (stopsInChange) {
      stopsInChange = false;
      process.kill(process.pid, 'SIGSTOP');
    }
    return machine.fileId(filePath);
  },
};
const coordinator = await openedCoordinator();

async function openedCoordinator(): Promise<Coordinator> {
  const { coordinator: kind, coordinatorDir: directory = '', coordinatorTimeoutMs: timeoutMs } = settings;
  if (kind === 'local') {
    return await LocalCoordinator.open({ directory, timeoutMs, machine: stoppingMachine }, createNodeRuntime());
  }
  const found = await openCoordinator(settings, createNodeRuntime());
  assertInvariant(found !== undefined, 'the test gives a coordinator');
  return found;
}

function say(answer: ProcessAnswer): void {
  process.stdout.write(`${JSON.stringify(answer)}\n`);
}

/** Adds one to a number until that has been done so many times; returns the revisions at which it was. */
async function count(key: string, times: number): Promise<number[]> {
  const revisions: number[] = [];
  const ownKey = `${process.pid}/${key}`;
  while (revisions.length < times) {
    const entry = await coordinator.get(key);
    const own = { key: ownKey, value: String(revisions.length + 1) };
    const changes = [{ key, value: String(Number(entry?.value ?? 0) + 1) }, own];
    const conditions = [{ key, changedRevision: entry?.changedRevision ?? 0 }];
    const { done, revision } = await coordinator.commit(conditions, changes).catch(async (error: unknown) => {
      if (asQuorateError(error).details?.['inDoubt'] !== true) {
        throw error;
      }
      // This process or the disk stood still for too long.
      const found = await coordinator.get(ownKey);
      return { done: found?.value === own.value, revision: found?.changedRevision ?? 0 };
    });
    if (done) {
      revisions.push(revision);
    }
  }
  return revisions;
}

function perform(request: ProcessRequest): Promise<unknown> | undefined {
  switch (request.kind) {
    case 'put':
      return coordinator.commit([], [{ key: request.key, value: request.value }]);
    case 'stop-in-next-change':
      stopsInChange = true;
      return Promise.resolve();
    case 'count':
      return count(request.key, request.times);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    say({ kind: 'done', value: await perform(JSON.parse(line) as ProcessRequest) });
  } catch (error) {
    say({ kind: 'failed', code: asQuorateError(error).code });
  }
}
process.exit();
