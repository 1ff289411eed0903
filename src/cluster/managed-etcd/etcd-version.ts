/**
 * Which versions of etcd may run in one cluster.
 *
 * etcd is upgraded one minor version at a time: https://etcd.io/docs/latest/upgrades/upgrading-etcd/. It refuses a member that is too old, but not
 * one that is too new. Such a member writes entries into the shared log that the others cannot apply, and they then crash at every start.
 */
import https from 'node:https';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { QuorateError } from '../../errors/interface.ts';
import { socketSecurity } from '../../tls/interface.ts';
import type { EtcdAddress } from '../etcd-session.ts';

/** The first version with learners. */
const oldestSupportedVersion = '3.4';

/** Milliseconds for a member to tell the version of its cluster. */
const answerTimeoutMs = 1_000;

const versionsSchema = v.object({ etcdcluster: v.string() });

/** The major and minor number of the first version in a text, such as `3.4`; undefined if it has none. */
export function minorVersionIn(output: string): string | undefined {
  return /(\d+\.\d+)\.\d+/.exec(output)?.[1];
}

/** Consecutive minor versions differ by 1. */
function rankOf(version: string): number {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  return major * 1_000 + minor;
}

/**
 * Why a member with the installed version must not start; undefined if it may.
 * @param cluster the lowest version among the members; undefined for a new cluster, or if nobody knows it
 */
export function versionProblem(installed: string, cluster: string | undefined): QuorateError | undefined {
  const needed = cluster ?? oldestSupportedVersion;
  const minorVersionsAhead = rankOf(installed) - rankOf(needed);
  if (minorVersionsAhead >= 0 && (minorVersionsAhead <= 1 || cluster === undefined)) {
    return undefined;
  }
  const reason =
    cluster === undefined ? `is older than ${oldestSupportedVersion}` : `cannot run in a cluster of etcd ${cluster}`;
  const upgrade = minorVersionsAhead > 0 ? ' Upgrade all machines by one minor version at a time.' : '';
  return new QuorateError('FORMAT_VERSION', `etcd ${installed} ${reason}`, {
    hint: `Install etcd ${needed} on this machine.${upgrade}`,
    details: { installed, needed },
  });
}

/** The version of the cluster in an answer to `/version`; undefined until the members have agreed on one. */
export function clusterVersionIn(answer: string): string | undefined {
  try {
    // A member that has not heard from the others reports 3.0, or no number at all.
    const version = minorVersionIn(v.parse(versionsSchema, JSON.parse(answer)).etcdcluster);
    return version !== undefined && rankOf(version) >= rankOf(oldestSupportedVersion) ? version : undefined;
  } catch {
    return undefined;
  }
}

/** Asks members for the version of their cluster. The highest answer counts, because it only grows. Undefined if none answers. */
export async function askClusterVersion(members: readonly EtcdAddress[]): Promise<string | undefined> {
  const answers = await Promise.all(members.map((member) => askMember(member).catch(() => '')));
  const versions = answers.flatMap((answer) => clusterVersionIn(answer) ?? []);
  return versions.toSorted((one, other) => rankOf(other) - rankOf(one))[0];
}

function askMember({ host, port, security }: EtcdAddress): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = {
      ...socketSecurity(host, security),
      host,
      port,
      path: '/version',
      agent: false,
      timeout: answerTimeoutMs,
    };
    const request = https.get(options, (response) => resolve(text(response)));
    request.on('timeout', () => request.destroy(new Error('no answer')));
    request.on('error', reject);
  });
}
