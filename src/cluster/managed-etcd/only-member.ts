/** The ways in which a recovery keeps the data of the surviving member of etcd. */
import { asQuorateError, type QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type { MemberFile } from './member-file.ts';
import { dataFolder, type ManagedEtcdOptions, programOf, urlOf } from './member-options.ts';

/**
 * Flags that make a member the only one. After a kill, its store can have writes that its log has not marked as committed, and a forced
 * restart drops those from the log only. New members that replay this log would diverge for good. So the member takes Raft snapshots
 * meanwhile, after which new members get a copy of its store instead.
 */
const forcedRestartFlags = ['--force-new-cluster', '--snapshot-count=1'];

/**
 * Makes the member the only one by a forced start, or else by restoring its data. etcd cannot force a learner, nor a member whose log is
 * damaged or behind its data, as after a power failure. Returns why neither has worked.
 * @param run runs the member with these flags until it leads itself alone
 * @throws QuorateError ADDRESS_IN_USE, INVALID_ARGUMENT, DISK_FULL
 */
export async function continueWithData(
  options: ManagedEtcdOptions,
  file: MemberFile,
  runtime: Runtime,
  run: (flags: string[]) => Promise<void>,
): Promise<QuorateError | undefined> {
  const { directory, name } = options;
  const start = async (flags: string[]) => {
    file.write({ members: [] });
    await run(flags);
  };
  const isLearner = file.content?.members.some((member) => member.name === name && member.learner);
  if (!isLearner && (await dataProblemOf(start(forcedRestartFlags))) === undefined) {
    return undefined;
  }
  const folder = dataFolder(directory);
  const member = { name, peerUrl: urlOf(options.host, options.peerPort) };
  const restoreProblem = await dataProblemOf(programOf(options).restoreData(folder, member, runtime));
  if (restoreProblem !== undefined) {
    return restoreProblem;
  }
  const startProblem = await dataProblemOf(start([]));
  if (startProblem !== undefined) {
    // Otherwise this copy would replace the original data that the restore has set aside.
    runtime.files.removeSync(folder);
  }
  return startProblem;
}

/** Whether an error is a mistake in the configuration, which somebody has to correct before etcd can run. */
export function isConfigurationError({ code }: QuorateError): boolean {
  return code === 'ADDRESS_IN_USE' || code === 'INVALID_ARGUMENT';
}

/** Why a step of a recovery has failed, if the data can be the cause. Other failures are thrown, because they are no reason to give it up. */
async function dataProblemOf(step: Promise<void>): Promise<QuorateError | undefined> {
  try {
    await step;
    return undefined;
  } catch (thrown) {
    const problem = asQuorateError(thrown);
    if (isConfigurationError(problem) || problem.code === 'DISK_FULL') {
      throw problem;
    }
    return problem;
  }
}
