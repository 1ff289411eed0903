/**
 * The cluster's side of adding and removing nodes when the nodes run etcd themselves (a managed etcd). A new node presents a join token,
 * and gets the secrets, the certificate authority and the etcd settings of the cluster.
 */
import path from 'node:path';
import * as v from 'valibot';
import type { ManagedEtcd } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { EtcdMember, RemoveNodeResponse } from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { authorityFingerprint } from '../../../tls/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { JoinTokens, joinTokenText, parseJoinToken } from './join-tokens.ts';
import { removeNode } from './node-removal.ts';

const boundedText = v.pipe(v.string(), v.minLength(1), v.maxLength(4_096));

/** What a node sends to join. */
export const admissionRequestSchema = v.object({
  token: boundedText,
  name: boundedText,
  /** Address at which other nodes reach it. */
  host: boundedText,
  etcdPeerPort: v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(65_535)),
  /** Minor version of its etcd, such as `3.4`. Earlier versions do not send it. */
  etcdVersion: v.optional(boundedText),
  /** Whether it has a certificate already. */
  isCertified: v.boolean(),
  /** Set if the node already has data of the cluster, because it was a member before the nodes ran their own etcd. */
  nodeId: v.optional(boundedText),
  /** Whether it can take part in a cluster that spreads its databases. Earlier versions do not send it. */
  supportsPlacement: v.optional(v.boolean()),
});

export type AdmissionRequest = v.InferOutput<typeof admissionRequestSchema>;

/** The answer to an admitted node: the secrets and settings that all nodes of the cluster share. */
export const admissionResponseSchema = v.object({
  clusterSecret: boundedText,
  /** Certificates of the authority, and its key unless the nodes have certificates from elsewhere. PEM. */
  authority: v.string(),
  authorityKey: v.optional(v.string()),
  /** The initial cluster for the new node's etcd, or the endpoints of the members that it uses instead. */
  etcd: v.object({ initialCluster: v.string(), endpoints: v.array(v.string()) }),
});

export type AdmissionResponse = v.InferOutput<typeof admissionResponseSchema>;

/** Maximum number of concurrent join requests. They need no login, so without a limit anyone could overload the coordinator. */
const maxConcurrentJoins = 8;

interface AdmissionOptions {
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly groups: Groups;
  readonly etcd: ManagedEtcd;
}

/** Lets nodes join the cluster of this one, and removes lost ones. Only with a managed etcd. */
export class Admission {
  readonly #options: AdmissionOptions;
  readonly #tokens: JoinTokens;
  #runningJoins = 0;
  /**
   * Running removals. With thousands of databases a removal outlasts the timeout of some clients, whose retries then wait for the same one.
   */
  readonly #removals = new Map<string, Promise<RemoveNodeResponse>>();

  constructor(options: AdmissionOptions) {
    this.#options = options;
    this.#tokens = new JoinTokens(options.groups.coordinator, options.runtime);
  }

  /** @param ttlMs see `JoinTokens.create` @throws QuorateError OVERLOADED, COORDINATOR_UNAVAILABLE, TLS_FAILED */
  async createToken(ttlMs: number): Promise<string> {
    const authority = authorityFingerprint(this.#readTlsFile('tlsCa'));
    return joinTokenText({ caFingerprint: authority, secret: await this.#tokens.create(ttlMs) });
  }

  revokeTokens(): Promise<number> {
    return this.#tokens.revokeAll();
  }

  /** @throws QuorateError UNAUTHENTICATED, TLS_FAILED, MEMBER_EXISTS, WRONG_DATABASE, NOT_IMPLEMENTED, OVERLOADED, COORDINATOR_UNAVAILABLE */
  async admit({
    token,
    name,
    host,
    etcdPeerPort,
    etcdVersion,
    isCertified,
    nodeId,
    supportsPlacement = false,
  }: AdmissionRequest): Promise<AdmissionResponse> {
    const { secret } = parseJoinToken(token);
    if (!isCertified && this.#options.options.tls.tlsCaKey === undefined) {
      throw certificateMissingError();
    }
    if (this.#runningJoins >= maxConcurrentJoins) {
      throw new QuorateError('OVERLOADED', `${maxConcurrentJoins} other nodes are joining`, {
        hint: 'Try again in a moment.',
      });
    }
    this.#runningJoins += 1;
    try {
      const restoreToken = await this.#tokens.redeem(secret);
      try {
        await this.#requireNodeOfThisCluster(nodeId);
        if (!supportsPlacement && this.#options.groups.placement?.isEnabled) {
          throw earlierVersionError(name);
        }
        return await this.#addToEtcd({ name, peerUrl: peerUrl(host, etcdPeerPort), version: etcdVersion });
      } catch (error) {
        await restoreToken().catch(() => {});
        throw error;
      }
    } finally {
      this.#runningJoins -= 1;
    }
  }

  /** @throws QuorateError WRONG_DATABASE for a node with data of another cluster */
  async #requireNodeOfThisCluster(nodeId: string | undefined): Promise<void> {
    const [systemGroup] = await this.#options.groups.list(systemDatabaseName);
    if (nodeId !== undefined && systemGroup?.members.some((member) => member.nodeId === nodeId) !== true) {
      throw new QuorateError('WRONG_DATABASE', 'the folder has data of another cluster, which joining would replace', {
        hint: 'Use an empty folder.',
      });
    }
  }

  async #addToEtcd(member: Parameters<ManagedEtcd['addMember']>[0]): Promise<AdmissionResponse> {
    const { etcd, options } = this.#options;
    const authority = this.#readTlsFile('tlsCa').toString();
    const authorityKey = options.tls.tlsCaKey === undefined ? undefined : this.#readTlsFile('tlsCaKey').toString();
    const invitation = await etcd.addMember(member);
    const clusterSecret = options.cluster?.clusterSecret ?? '';
    return { clusterSecret, authority, authorityKey, etcd: invitation };
  }

  #readTlsFile(option: 'tlsCa' | 'tlsCaKey'): Buffer {
    const { options, runtime } = this.#options;
    return Buffer.from(runtime.files.readFileSync(path.resolve(options.tls[option] ?? '')));
  }

  /**
   * Removes a node that does not run from all groups, and from etcd.
   * @throws QuorateError as `removeNode` does
   */
  async removeLostNode(
    name: string,
    { force = false }: { readonly force?: boolean | undefined } = {},
  ): Promise<RemoveNodeResponse> {
    const key = `${name} ${force}`;
    const removal =
      this.#removals.get(key) ??
      removeNode({ ...this.#options, name, force }).finally(() => this.#removals.delete(key));
    this.#removals.set(key, removal);
    return await removal;
  }

  async etcdMembers(): Promise<EtcdMember[]> {
    const members = await this.#options.etcd.members();
    return members.map(({ id: _, databaseBytes = 0, problem = '', ...member }) => ({
      ...member,
      databaseBytes,
      problem,
    }));
  }
}

/** The error for a node that needs a certificate which nobody in the cluster can make. */
export function certificateMissingError(): QuorateError {
  return new QuorateError('TLS_FAILED', 'the nodes of this cluster have certificates from elsewhere', {
    hint: 'Get one for this node, too, and add: --tls-cert FILE --tls-key FILE --tls-ca FILE',
  });
}

/** A node of an earlier version would copy every database, whatever its zones, and no database could move while it is a member. */
function earlierVersionError(name: string): QuorateError {
  const message = `this cluster spreads its databases over its nodes, which the version of ${name} cannot do`;
  return new QuorateError('NOT_IMPLEMENTED', message, {
    hint: `Upgrade Quorate on ${name} to the version of the other nodes, and join again with the same token.`,
  });
}

function peerUrl(host: string, port: number): string {
  return `https://${host.includes(':') ? `[${host}]` : host}:${port}`;
}
