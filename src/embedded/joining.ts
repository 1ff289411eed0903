import path from 'node:path';
import { configEntries, folderConfigName, parseEntries, storedOptions } from '../config/interface.ts';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { decodeText } from '../formats/interface.ts';
import { prepareJoiningNode, requireClusterOf } from '../node/interface.ts';
import type { FileSystem, Runtime } from '../runtime/interface.ts';
import type { ClusterOptions, HostOptions } from './node-options.ts';

/** How long another process of the application may take to join with the same folder, in milliseconds. */
const othersMs = 60_000;
const tickMs = 50;

const { dir: _dir, ...nodeOptions } = storedOptions;

/**
 * Lets the node of a new folder join the cluster that the application names.
 * @throws QuorateError INVALID_ARGUMENT if the application names no cluster; WRONG_DATABASE if the folder belongs to another one; and those
 * of `prepareJoiningNode`
 */
export async function joinIfNew({ directory, cluster }: HostOptions, runtime: Runtime): Promise<void> {
  const { clock, files, timers } = runtime;
  const isPrepared = () => files.existsSync(path.join(directory, folderConfigName));
  const untilMs = clock.monotonicMs() + othersMs;
  while (cluster !== undefined && !isPrepared()) {
    try {
      return await join(directory, cluster, runtime);
    } catch (error) {
      const isLocked = isQuorateError(error) && error.code === 'DATABASE_LOCKED';
      if (!isPrepared() && (!isLocked || clock.monotonicMs() > untilMs)) {
        throw error;
      }
    }
    await timers.sleep(tickMs);
  }
  // The file may be gone, because a member does not need it.
  const token =
    cluster && (cluster.tokenFile === undefined || files.existsSync(cluster.tokenFile)) && tokenOf(cluster, files);
  if (token) {
    requireClusterOf(directory, token, runtime);
  }
}

function tokenOf({ token, tokenFile }: ClusterOptions, files: FileSystem): string | undefined {
  return (token ?? (tokenFile && decodeText(files.readFileSync(path.resolve(tokenFile)))))?.trim();
}

async function join(directory: string, cluster: ClusterOptions, runtime: Runtime): Promise<void> {
  const { files } = runtime;
  const { join: address, options = {} } = cluster;
  const token = tokenOf(cluster, files);
  if (address === undefined || !token) {
    throw new QuorateError('INVALID_ARGUMENT', `${directory} is not the folder of a node in a cluster`, {
      hint: `To let it join one, pass cluster: { join: ADDRESS, token }, with a token of: quorate cluster token. To create a cluster, once: quorate cluster create --prepare-only --dir ${directory}`,
    });
  }
  const parsed = parseEntries(nodeOptions, options, { origin: 'cluster.options', files });
  for (const warning of parsed.warnings) {
    runtime.logger.warn({}, warning);
  }
  await prepareJoiningNode({ directory, ...configEntries(nodeOptions, parsed), runtime }, address, token);
}
