/**
 * Storage maintenance for the managed etcd, which the nodes run themselves, so that no administrator has to do it. "Member" here means a
 * server of that etcd cluster.
 */
import path from 'node:path';
import type { etcd } from '../../proto/interface.ts';
import { isoTime, type Runtime } from '../../runtime/interface.ts';
import type { EtcdAddress } from '../etcd-session.ts';
import type { EtcdAdminClient } from './etcd-program.ts';

/** A file is rewritten when it is larger than this, and less than half of it is used. */
const minDefragmentBytes = 64 * 1024 * 1024;
/** Cooldown in milliseconds after space was freed. If the data really is that large, repeating it at once would be in vain. */
const freeSpaceCooldownMs = 60_000;
/** Milliseconds between two snapshots, and how many are kept. */
const snapshotPolicy = { intervalMs: 6 * 60 * 60_000, keepCount: 4 } as const;
const partialSuffix = '.partial';

interface OtherMember {
  readonly id: bigint;
  readonly address: EtcdAddress;
  readonly learner: boolean;
}

/** Maintains the storage of a running etcd: compaction, defragmentation, space alarms and periodic snapshots. */
export class EtcdUpkeep {
  readonly #administration: EtcdAdminClient;
  readonly #runtime: Runtime;
  readonly #directory: string;
  #spaceFreedAtMs = -Infinity;

  /** @param directory for snapshots */
  constructor(administration: EtcdAdminClient, directory: string, runtime: Runtime) {
    this.#administration = administration;
    this.#runtime = runtime;
    this.#directory = directory;
  }

  /**
   * Frees space on all members, one at a time, because a member serves no requests meanwhile. Only the node of the leader does this.
   * @param others the other members
   */
  async freeSpace(ownAddress: EtcdAddress, others: readonly OtherMember[]): Promise<void> {
    const { clock, logger } = this.#runtime;
    const alarms = await this.#administration.spaceAlarms(ownAddress);
    if (clock.monotonicMs() < this.#spaceFreedAtMs + freeSpaceCooldownMs) {
      return;
    }
    if (alarms.length > 0) {
      this.#spaceFreedAtMs = clock.monotonicMs();
      logger.warn({ members: alarms.length }, 'etcd has reached its size limit; freeing space');
      await this.#administration.compact(ownAddress);
    }
    // The leader comes last, so that leadership changes at most once. Errors are ignored, so that an absent member does not keep the others
    // full.
    for (const { address } of others.filter(({ learner }) => !learner)) {
      await this.#defragment(address, alarms).catch(() => {});
    }
    await this.#defragment(ownAddress, alarms);
    // etcd refuses to defragment a learner, which would raise the alarm again. Its node starts a new member with a small copy.
    for (const { id } of others.filter(({ learner }) => learner && alarms.length > 0)) {
      await this.#administration.removeMember(id);
    }
    for (const alarm of alarms) {
      await this.#administration.disarmSpaceAlarm(ownAddress, alarm);
    }
  }

  async #defragment(address: EtcdAddress, alarms: readonly bigint[]): Promise<void> {
    const { clock, logger } = this.#runtime;
    const status = await this.#administration.status(address);
    if (alarms.length > 0 || isFragmented(status)) {
      this.#spaceFreedAtMs = clock.monotonicMs();
      await this.#administration.defragment(address);
      const { dbSize: after } = await this.#administration.status(address);
      const sizes = { beforeBytes: Number(status.dbSize), afterBytes: Number(after) };
      logger.info({ member: address.host, port: address.port, ...sizes }, 'defragmented a member of etcd');
    }
  }

  /** Keeps a few copies of the member's data, for when all members have lost or damaged theirs. */
  async takeSnapshotIfDue(ownAddress: EtcdAddress): Promise<void> {
    const { clock, files } = this.#runtime;
    const names = files.listSync(this.#directory).filter((name) => !name.endsWith(partialSuffix));
    const name = `${isoTime(clock.nowMs()).replaceAll(':', '-')}.db`;
    const dueThresholdName = `${isoTime(clock.nowMs() - snapshotPolicy.intervalMs).replaceAll(':', '-')}.db`;
    // A name in the future comes from a wrong clock, and must not prevent new snapshots.
    if (names.some((one) => one > dueThresholdName && one <= name)) {
      return;
    }
    files.makeDirectorySync(this.#directory);
    for (const old of files.listSync(this.#directory).filter((one) => one.endsWith(partialSuffix))) {
      files.removeSync(path.join(this.#directory, old));
    }
    const partial = path.join(this.#directory, name + partialSuffix);
    await this.#writeSnapshot(ownAddress, partial);
    files.renameSync(partial, path.join(this.#directory, name));
    files.syncDirectorySync(this.#directory);
    for (const old of names.slice(0, -(snapshotPolicy.keepCount - 1))) {
      files.removeSync(path.join(this.#directory, old));
    }
  }

  async #writeSnapshot(ownAddress: EtcdAddress, target: string): Promise<void> {
    using file = this.#runtime.files.openSync(target, 'create');
    let sizeBytes = 0;
    for await (const part of this.#administration.snapshot(ownAddress)) {
      await file.write(part, sizeBytes);
      sizeBytes += part.length;
    }
    await file.sync();
  }
}

function isFragmented({ dbSize, dbSizeInUse }: etcd.StatusResponse): boolean {
  return dbSize > minDefragmentBytes && dbSizeInUse < dbSize / 2n;
}
