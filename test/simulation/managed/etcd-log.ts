/** The replicated log of a simulated etcd, and what a member keeps of it on its disk. */
import path from 'node:path';
import type { etcd } from '../../../src/proto/interface.ts';
import type { FileSystem } from '../../../src/runtime/interface.ts';
import type { CoordinatorContent } from '../groups/coordinator-server.ts';

/** What all entries up to one have made. */
export interface EtcdState {
  readonly members: readonly etcd.Member[];
  readonly removedIds: readonly bigint[];
  readonly content: CoordinatorContent;
}

/** A committed entry. Logs that have forked share the entries before that. */
export interface Entry extends EtcdState {
  /** Unique among all logs of a simulation. */
  readonly id: number;
  readonly previous: Entry | undefined;
  readonly term: number;
  readonly index: number;
}

export interface MemberData {
  readonly clusterId: bigint;
  readonly memberId: bigint;
  readonly last: Entry;
}

export function hasEntry(last: Entry, wanted: Entry): boolean {
  let entry: Entry | undefined = last;
  while (entry !== undefined && entry.index > wanted.index) {
    entry = entry.previous;
  }
  return entry === wanted;
}

/** As Raft compares the logs of a candidate and a voter. */
export function isAtLeast(one: Entry, other: Entry): boolean {
  return one.term > other.term || (one.term === other.term && one.index >= other.index);
}

/** Where Quorate looks whether a member has data. */
export function dataFile(dataFolder: string): string {
  return path.join(dataFolder, 'member', 'wal', '0.wal');
}

/** All entries of a simulation. The file of a member names its last one, so a copy of a disk is a copy of its etcd. */
export class EtcdLogs {
  readonly #entries: Entry[] = [];
  #lastId = 0n;

  /** For members and clusters. */
  newId(): bigint {
    this.#lastId += 1n;
    return this.#lastId;
  }

  append(previous: Entry | undefined, term: number, { members, removedIds, content }: EtcdState): Entry {
    const index = (previous?.index ?? 0) + 1;
    const entry = { id: this.#entries.length, previous, term, index, members, removedIds, content };
    this.#entries.push(entry);
    return entry;
  }

  /** Undefined if there is no file. */
  read(files: FileSystem, dataFolder: string): MemberData | 'damaged' | undefined {
    if (!files.existsSync(dataFile(dataFolder))) {
      return undefined;
    }
    const [, clusterId, memberId, id] =
      /^(\d+) (\d+) (\d+)$/.exec(Buffer.from(files.readFileSync(dataFile(dataFolder))).toString()) ?? [];
    const last = this.#entries[Number(id)];
    return clusterId === undefined || memberId === undefined || last === undefined
      ? 'damaged'
      : { clusterId: BigInt(clusterId), memberId: BigInt(memberId), last };
  }

  write(files: FileSystem, dataFolder: string, { clusterId, memberId, last }: MemberData): void {
    files.makeDirectorySync(path.dirname(dataFile(dataFolder)));
    files.replaceFileSync(dataFile(dataFolder), Buffer.from(`${clusterId} ${memberId} ${last.id}`));
  }
}
