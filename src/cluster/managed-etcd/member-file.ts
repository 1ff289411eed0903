/**
 * Stores on disk what a node knows about the managed etcd, which the nodes run themselves: its members (the etcd servers), and whether this
 * node is to found or join that cluster.
 */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { QuorateError } from '../../errors/interface.ts';
import type { etcd } from '../../proto/interface.ts';
import { OptionalFile, type Runtime } from '../../runtime/interface.ts';

const textSchema = v.pipe(v.string(), v.maxLength(10_000));

const memberSchema = v.object({
  /** Hexadecimal, like etcdctl. */
  id: textSchema,
  /** Empty until the member has started, like `clientUrl`. */
  name: textSchema,
  peerUrl: textSchema,
  clientUrl: textSchema,
  learner: v.boolean(),
});

const invitationSchema = v.object({
  /** What etcd needs to join: all members with their addresses. Empty for a node that only uses them. */
  initialCluster: textSchema,
  /** Client addresses of the members. */
  endpoints: v.array(textSchema),
});

/** What a node needs to become a member. Plain JSON. */
export type EtcdInvitation = v.InferOutput<typeof invitationSchema>;

const contentSchema = v.looseObject({
  /** How the member bootstraps until it has data: it founds a new cluster (`found`), or joins one by invitation. */
  begin: v.optional(v.union([v.object({ found: v.literal(true), token: v.optional(textSchema) }), invitationSchema])),
  members: v.pipe(v.array(memberSchema), v.maxLength(100)),
  /** True if the node is no member, or not any more, and only uses the others. Its etcd data is then obsolete. */
  removed: v.optional(v.boolean()),
  /** The lowest minor version among the members, as this node's member has last reported it. */
  clusterVersion: v.optional(textSchema),
  /** The number that each recovery of etcd raises; see `generation.ts`. Absent until a member has reported it. */
  generation: v.optional(v.number()),
});

export type StoredEtcdMember = v.InferOutput<typeof memberSchema>;
export type MemberFileContent = v.InferOutput<typeof contentSchema>;

/** A member as the file has it. */
export function toStoredMember({ ID, name, peerUrls, clientUrls, isLearner }: etcd.Member): StoredEtcdMember {
  return { id: ID.toString(16), name, peerUrl: peerUrls[0] ?? '', clientUrl: clientUrls[0] ?? '', learner: isLearner };
}

/** The file `members.json` beside etcd's data: what a node must know about the managed etcd while none of its members answers. */
export class MemberFile {
  readonly #runtime: Runtime;
  readonly #path: string;
  readonly #file: OptionalFile<MemberFileContent>;
  #content: MemberFileContent | undefined;

  constructor(directory: string, runtime: Runtime) {
    this.#runtime = runtime;
    this.#path = path.join(directory, 'members.json');
    const parse = (value: unknown) => v.parse(contentSchema, value);
    this.#file = new OptionalFile({ runtime, path: this.#path, subject: 'the members of etcd', parse });
    this.#content = this.#file.read();
  }

  get content(): MemberFileContent | undefined {
    return this.#content;
  }

  /** Replaces the content durably. The generation stays unless it is given. @throws QuorateError DISK_FULL, IO_ERROR */
  write(newContent: MemberFileContent): void {
    const content = { ...this.#generationField, ...newContent };
    this.#runtime.files.writeFileAtomicSync(this.#path, Buffer.from(`${JSON.stringify(content, null, 2)}\n`));
    this.#content = content;
  }

  /** Stores the current members. A failed write is tolerated, because the node needs the file only while no member answers. */
  setMembers(members: readonly StoredEtcdMember[]): void {
    const { removed, clusterVersion } = this.#content ?? {};
    const kept = { ...(removed && { removed }), ...(clusterVersion && { clusterVersion }), ...this.#generationField };
    this.#writeIfChanged({ ...kept, members: [...members] });
  }

  setClusterVersion(clusterVersion: string): void {
    this.#writeIfChanged({ members: [], ...this.#content, clusterVersion });
  }

  setGeneration(generation: number): void {
    this.#writeIfChanged({ members: [], ...this.#content, generation });
  }

  get #generationField(): Pick<MemberFileContent, 'generation'> {
    const { generation } = this.#content ?? {};
    return generation === undefined ? {} : { generation };
  }

  #writeIfChanged(content: MemberFileContent): void {
    if (!isDeepStrictEqual(content, this.#content)) {
      this.#content = content;
      this.#file.write(content);
    }
  }
}

/** The error for a node that has no data and was not told how to begin. */
export function dataMissingError(directory: string): QuorateError {
  return new QuorateError('MEMBER_NOT_FOUND', `${directory} has no data of a member of the managed etcd`, {
    details: { path: directory },
  });
}

/** Stores how the member in a new folder begins, for a node that opens it later. @throws QuorateError DISK_FULL, IO_ERROR */
export function storeEtcdBootstrap(
  directory: string,
  begin: NonNullable<MemberFileContent['begin']>,
  runtime: Runtime,
): void {
  runtime.files.makeDirectorySync(directory);
  new MemberFile(directory, runtime).write({ members: [], begin });
}
