/**
 * Turns the data of one etcd server (member) into that of a new cluster with only this server, by `snapshot restore`. A recovery needs this
 * when etcd cannot make the survivor the only member by a forced start.
 */
import { execFile } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';
import { QuorateError } from '../../errors/interface.ts';
import { inheritOwnerRecursively, type Runtime } from '../../runtime/interface.ts';
import { minorVersionIn } from './etcd-version.ts';

/** Programs that can restore, the one of newer versions first. */
const restorePrograms = ['etcdutl', 'etcdctl'] as const;

/**
 * Rewrites the data of a member for a new cluster in which it is the only member. The old data is kept beside it.
 * @param folder of etcd's data
 * @throws QuorateError COORDINATOR_UNAVAILABLE if no program can do it
 */
export async function restoreData(
  folder: string,
  { name, peerUrl }: { readonly name: string; readonly peerUrl: string },
  runtime: Runtime,
): Promise<void> {
  const { files } = runtime;
  const restored = `${folder}-restored`;
  files.removeSync(restored);
  await runMatchingRestoreProgram([
    ...['snapshot', 'restore', path.join(folder, 'member', 'snap', 'db'), '--skip-hash-check', '--data-dir', restored],
    ...['--name', name, '--initial-cluster', `${name}=${peerUrl}`, '--initial-advertise-peer-urls', peerUrl],
    ...['--initial-cluster-token', newClusterToken(runtime)],
  ]);
  inheritOwnerRecursively(restored);
  setDataAside(folder, runtime);
  files.renameSync(restored, folder);
  files.syncDirectorySync(path.dirname(folder));
}

/** Keeps the data of a member beside its folder, in place of what an earlier recovery has left there. */
export function setDataAside(folder: string, { files }: Runtime): void {
  if (files.existsSync(folder)) {
    const former = `${folder}-before-recovery`;
    files.removeSync(former);
    files.renameSync(folder, former);
  }
}

/** etcd derives the id of a cluster from this token. Members with another id refuse all of its messages. */
export function newClusterToken({ random }: Runtime): string {
  return Buffer.from(random.bytes(16)).toString('hex');
}

/** Runs the first program that has the version of etcd: another one can write data that etcd does not read. */
async function runMatchingRestoreProgram(args: readonly string[]): Promise<void> {
  const needed = await versionOf('etcd', '--version');
  const failures: string[] = [];
  for (const program of restorePrograms) {
    try {
      const version = await versionOf(program, 'version');
      if (version === needed) {
        await run(program, args);
        return;
      }
      failures.push(`${program} has version ${version}`);
    } catch (error) {
      failures.push((error as Error).message);
    }
  }
  throw new QuorateError('COORDINATOR_UNAVAILABLE', `cannot restore the data of etcd: ${failures.join('; ')}`, {
    hint: `Install etcdutl, or etcdctl before 3.6, in version ${needed}: apt-get install etcd-client`,
  });
}

/** Major and minor version, such as 3.4. */
async function versionOf(program: string, command: string): Promise<string | undefined> {
  return minorVersionIn(await run(program, [command]));
}

async function run(program: string, args: readonly string[]): Promise<string> {
  return (await promisify(execFile)(program, args, { env: { ...process.env, ETCDCTL_API: '3' } })).stdout;
}
