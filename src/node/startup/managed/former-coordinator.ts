/**
 * Migrates a cluster from an external coordinator to the etcd that its nodes run. One node claims the move while its folder is prepared,
 * and moves the groups when it starts.
 */
import path from 'node:path';
import { type CoordinatorClient, type ManagedEtcd, moveGroups, openCoordinator } from '../../../cluster/interface.ts';
import { type ConfigEntries, parseOptions, serverOptions } from '../../../config/interface.ts';
import { asQuorateError, assertInvariant, QuorateError } from '../../../errors/interface.ts';
import { createBackoff, type Runtime } from '../../../runtime/interface.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';

/** Milliseconds between attempts while a coordinator does not answer: the new etcd has just started. */
const retryMs = { first: 200, longest: 2_000 } as const;
const maxAttempts = 10;

/** A config file with the coordinator that the node has had before. It exists until its groups have moved. */
function formerConfigPath(directory: string): string {
  return path.join(path.resolve(directory), 'cluster', 'former-coordinator.json');
}

/** The key in the former coordinator that names the node which moves its groups. */
const movingNodeKey = 'moved-by';

/**
 * Saves the options of the former coordinator, and claims the move of its groups for this node. The claim is a conditional write, so only
 * one node succeeds; the others must join that one.
 * @throws QuorateError GROUP_EXISTS if another one does; COORDINATOR_UNAVAILABLE, DISK_FULL, IO_ERROR
 */
export async function claimFormerCoordinator(
  directory: string,
  { settings, secrets }: ConfigEntries,
  { nodeId, runtime }: { readonly nodeId: string; readonly runtime: Runtime },
): Promise<void> {
  const { files } = runtime;
  const file = formerConfigPath(directory);
  files.makeDirectorySync(path.dirname(file));
  files.writeFileAtomicSync(file, Buffer.from(JSON.stringify({ ...settings, ...secrets })), 0o600);
  try {
    await using formerCoordinator = await openFormerCoordinator(file, runtime);
    // The first list has the conditions of the write in the second; revision 0 means that the key does not exist yet.
    await formerCoordinator.commit(
      [{ key: movingNodeKey, changedRevision: 0 }],
      [{ key: movingNodeKey, value: nodeId }],
    );
    if ((await formerCoordinator.get(movingNodeKey))?.value !== nodeId) {
      throw new QuorateError('GROUP_EXISTS', 'another node has moved the groups of this cluster', {
        hint: 'Let this one join that: quorate cluster join ADDRESS --from-config FILE',
      });
    }
  } catch (error) {
    files.removeSync(file);
    throw error;
  }
}

/** @throws QuorateError INVALID_ARGUMENT, COORDINATOR_UNAVAILABLE */
async function openFormerCoordinator(file: string, runtime: Runtime): Promise<CoordinatorClient> {
  const { values } = parseOptions(serverOptions, { flags: new Map([['config', file]]), files: runtime.files });
  const coordinator = await openCoordinator(values, runtime);
  assertInvariant(coordinator !== undefined, 'the former coordinator is one');
  return coordinator;
}

/**
 * Moves the groups of the former coordinator to the managed etcd, unless that was done before.
 * @throws QuorateError COORDINATOR_UNAVAILABLE, and those of `moveGroups`
 */
export async function moveFormerGroups(
  { cluster, directory }: NodeOptions,
  etcd: ManagedEtcd,
  runtime: Runtime,
): Promise<void> {
  const { files, logger, random, timers } = runtime;
  const file = formerConfigPath(directory);
  if (cluster === undefined || !files.existsSync(file)) {
    return;
  }
  await using formerCoordinator = await openFormerCoordinator(file, runtime);
  await using newCoordinator = await openCoordinator(cluster, runtime, etcd);
  assertInvariant(newCoordinator !== undefined, 'a managed etcd is a coordinator');
  const backoff = createBackoff(random, retryMs.first, retryMs.longest);
  for (let attempt = 1; ; attempt += 1) {
    try {
      const databases = await moveGroups(formerCoordinator, newCoordinator, runtime);
      files.removeSync(file);
      logger.info({ databases: databases.length }, 'the groups have moved to the etcd of the nodes');
      return;
    } catch (error) {
      if (attempt === maxAttempts || asQuorateError(error).code !== 'COORDINATOR_UNAVAILABLE') {
        throw error;
      }
    }
    await timers.sleep(backoff.nextDelayMs());
  }
}
