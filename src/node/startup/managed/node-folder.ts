/**
 * Prepares the data folder of a node for `quorate cluster create` and `quorate cluster join`: its config file, secrets and certificates.
 */
import os from 'node:os';
import path from 'node:path';
import {
  type EtcdInvitation,
  installedEtcdVersion,
  requireEtcd,
  storeEtcdBootstrap,
} from '../../../cluster/interface.ts';
import { type ConfigEntries, folderConfigName, nodeOptions } from '../../../config/interface.ts';
import { readSettings } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { authorityFingerprint, CertificateFolder, createAuthority, ownAddresses } from '../../../tls/interface.ts';
import { NodeDirectory } from '../../basics/data-directory/node-directory.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import { claimFormerCoordinator } from './former-coordinator.ts';
import { findCluster, requestAdmission } from './join-request.ts';
import { parseJoinToken } from './join-tokens.ts';

/** How long the certificate of a new authority is valid, in milliseconds. */
const authorityTtlMs = 10 * 365 * 24 * 60 * 60 * 1000;

const defaultEtcdPeerPort = 2380;

/** Folder of a node's etcd in its data folder. */
export function etcdFolder(directory: string): string {
  return path.join(path.resolve(directory), 'etcd');
}

/** A data folder to prepare. The options given are stored in its config file, besides those that a cluster needs. */
export interface NewNode extends ConfigEntries {
  readonly directory: string;
  /** Options of the external coordinator that the node has had until now. The first node moves its groups to the new etcd. */
  readonly formerCoordinator?: ConfigEntries | undefined;
  readonly runtime: Runtime;
}

/**
 * Prepares the folder of the first node of a cluster, which may have data already.
 * @throws QuorateError INVALID_ARGUMENT, DISK_FULL, IO_ERROR
 */
export async function prepareFirstNode(node: NewNode): Promise<void> {
  const folder = new NodeFolder(node);
  folder.requireUnprepared();
  using lockedDirectory = NodeDirectory.open(node.directory, node.runtime);
  await requireEtcd();
  if (node.formerCoordinator === undefined) {
    folder.requireNoCluster();
  } else if (folder.isInGroup) {
    const { nodeId } = lockedDirectory.loadIdentity(folder.name);
    await claimFormerCoordinator(node.directory, node.formerCoordinator, { nodeId, runtime: node.runtime });
  }
  const host = folder.advertisedAddress ?? ownAddress();
  if (!folder.hasExternalCertificates) {
    const nowMs = node.runtime.clock.nowMs();
    const options = { commonName: 'Quorate cluster authority', nowMs, ttlMs: authorityTtlMs };
    folder.certificates.write('ca', await createAuthority(options));
  }
  // The password is written to a file instead of being printed, because printing could fail after it was set.
  const adminPassword = folder.isEmpty ? { 'admin-password': newSecret(node.runtime) } : {};
  folder.write({
    host,
    secrets: { ...adminPassword, 'cluster-secret': newSecret(node.runtime) },
    etcd: { found: true },
  });
}

/**
 * Asks a node of a cluster to let this one join, and prepares the folder.
 * @param addressText HOST, or HOST:PORT with the HTTP port of that node
 * @throws QuorateError INVALID_ARGUMENT, and those of `findCluster` and `requestAdmission`
 */
export async function prepareJoiningNode(node: NewNode, addressText: string, token: string): Promise<void> {
  const address = parseNodeAddress(addressText, Number(node.settings['http-port'] ?? nodeOptions.httpPort.default));
  const folder = new NodeFolder(node);
  folder.requireUnprepared();
  using lockedDirectory = NodeDirectory.open(node.directory, node.runtime);
  if (!folder.isInGroup) {
    folder.requireEmpty();
  }
  const nodeId = folder.isInGroup ? lockedDirectory.loadIdentity(folder.name).nodeId : undefined;
  // Check for etcd first, so that a missing program does not use up the token.
  const etcdVersion = await installedEtcdVersion();
  const configuredAuthority = folder.hasExternalCertificates ? folder.readOptionFile('tls-ca') : undefined;
  const cluster = await findCluster(address, token, configuredAuthority);
  const host = folder.advertisedAddress ?? cluster.ownAddress;
  const etcdPeerPort = Number(node.settings['etcd-peer-port'] ?? defaultEtcdPeerPort);
  const request = {
    token,
    name: folder.name,
    host,
    etcdPeerPort,
    etcdVersion,
    isCertified: folder.hasExternalCertificates,
    nodeId,
    supportsPlacement: true,
  };
  const { clusterSecret, etcd, ...welcome } = await requestAdmission(address, cluster.authority, request);
  if (!folder.hasExternalCertificates) {
    folder.certificates.write('ca', { certificate: welcome.authority, privateKey: welcome.authorityKey ?? '' });
  }
  folder.write({ host, secrets: { 'cluster-secret': clusterSecret }, etcd });
}

/**
 * Checks that a prepared folder belongs to the cluster of a token, which need not be valid any more. Nothing is checked if the nodes have
 * certificates from elsewhere.
 * @throws QuorateError WRONG_DATABASE; INVALID_ARGUMENT if it is no token
 */
export function requireClusterOf(directory: string, token: string, { files }: Pick<Runtime, 'files'>): void {
  const file = path.join(directory, 'cluster', 'ca.crt');
  const { caFingerprint } = parseJoinToken(token);
  if (files.existsSync(file) && !authorityFingerprint(Buffer.from(files.readFileSync(file))).equals(caFingerprint)) {
    throw new QuorateError('WRONG_DATABASE', `${directory} belongs to another cluster than the token`, {
      hint: 'Use an empty folder to join the cluster of the token, or pass no token to continue with this folder.',
    });
  }
}

/** @param defaultPort that of this node: most clusters use the same one everywhere @throws QuorateError INVALID_ARGUMENT */
function parseNodeAddress(text: string, defaultPort: number): NodeAddress {
  const [, inBrackets, name, port = defaultPort] = /^(?:\[([^\]]+)\]|([^:]+))(?::(\d{1,5}))?$/.exec(text) ?? [];
  const host = inBrackets ?? name;
  if (host === undefined || Number(port) > 65_535) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid address: ${JSON.stringify(text)}`, {
      hint: 'Use HOST or HOST:PORT of a node of the cluster, such as 10.0.0.1 or [2001:db8::1]:3380.',
    });
  }
  return { host, port: Number(port) };
}

function newSecret({ random }: Runtime): string {
  return Buffer.from(random.bytes(32)).toString('base64url');
}

interface ClusterCredentials {
  readonly host: string;
  readonly secrets: Readonly<Record<string, string>>;
  /** `found` means that this node founds a new etcd cluster; with an invitation, it joins or uses an existing one. */
  readonly etcd: { readonly found: true } | EtcdInvitation;
}

/** The files of a node that belongs to a cluster: its config file, secrets and certificates. */
class NodeFolder {
  readonly #node: NewNode;
  readonly #root: string;
  readonly certificates: CertificateFolder;

  constructor(node: NewNode) {
    this.#node = node;
    this.#root = path.resolve(node.directory);
    this.certificates = new CertificateFolder(node.runtime.files, this.#filePath(''));
  }

  get name(): string {
    return String(this.#node.settings['node-name'] ?? os.hostname());
  }

  /** Address for other nodes, if an option says it. */
  get advertisedAddress(): string | undefined {
    const { address, 'advertise-address': advertised } = this.#node.settings;
    const listening = address === '0.0.0.0' || address === '::' ? undefined : address;
    return (advertised ?? listening)?.toString();
  }

  /** Whether the node has certificates from elsewhere. @throws QuorateError INVALID_ARGUMENT if some are missing */
  get hasExternalCertificates(): boolean {
    const names = ['tls-cert', 'tls-key', 'tls-ca'];
    const givenOptions = names.filter((name) => this.#node.settings[name] !== undefined);
    if (givenOptions.length > 0 && givenOptions.length < names.length) {
      throw new QuorateError('INVALID_ARGUMENT', '--tls-cert, --tls-key and --tls-ca must be used together', {
        hint: 'Without them, the cluster creates its own certificates.',
      });
    }
    return givenOptions.length > 0;
  }

  /** @throws QuorateError INVALID_ARGUMENT */
  requireUnprepared(): void {
    const file = path.join(this.#root, folderConfigName);
    if (this.#node.runtime.files.existsSync(file)) {
      throw new QuorateError('INVALID_ARGUMENT', `${file} exists, so this node has been set up already`, {
        hint: `Start it with: quorate server --dir ${this.#root}. Edit this file to change its options. If it was removed from its cluster, join with an empty folder. For another machine: quorate cluster token`,
      });
    }
  }

  /**
   * Refuses a folder that is already in a cluster: a new coordinator would not know its groups, so they would have no primary.
   * @throws QuorateError GROUP_EXISTS
   */
  requireNoCluster(): void {
    if (this.isInGroup) {
      throw new QuorateError('GROUP_EXISTS', `the node in ${this.#root} belongs to a cluster already`, {
        hint: 'To let its nodes run etcd themselves, add the config file that it has had until now: --from-config FILE. To make another cluster of its data, first leave this one: quorate group leave --all',
      });
    }
  }

  /** Whether the node shares its users with other nodes, because its `systemdb` is in a group. */
  get isInGroup(): boolean {
    const { files } = this.#node.runtime;
    const systemPath = path.join(this.#root, 'databases', systemDatabaseName);
    return files.existsSync(systemPath) && readSettings(files, systemPath).settings.group !== undefined;
  }

  /** Whether no node has ever used it. */
  get isEmpty(): boolean {
    return !this.#node.runtime.files.existsSync(path.join(this.#root, 'node.json'));
  }

  /** @throws QuorateError WRONG_DATABASE */
  requireEmpty(): void {
    if (!this.isEmpty) {
      throw new QuorateError('WRONG_DATABASE', `${this.#root} has data of another node, which joining would replace`, {
        hint: 'Use an empty folder. To make a cluster of this data: quorate cluster create',
      });
    }
  }

  readOptionFile(option: string): string {
    return Buffer.from(this.#node.runtime.files.readFileSync(String(this.#node.settings[option]))).toString();
  }

  #filePath(name: string): string {
    return path.join(this.#root, 'cluster', name);
  }

  /** Writes the config file last: a folder without it can be prepared again. */
  write({ host, secrets: clusterSecrets, etcd }: ClusterCredentials): void {
    const { files } = this.#node.runtime;
    const secrets = { ...clusterSecrets, ...this.#node.secrets };
    for (const [name, secret] of Object.entries(secrets)) {
      files.makeDirectorySync(this.#filePath(''));
      files.writeFileAtomicSync(this.#filePath(name), Buffer.from(`${secret}\n`), 0o600);
    }
    storeEtcdBootstrap(etcdFolder(this.#root), etcd, this.#node.runtime);
    const config = {
      dir: this.#root,
      'node-name': this.name,
      address: '0.0.0.0',
      'advertise-address': host,
      ...this.#tlsSettings(),
      ...Object.fromEntries(Object.keys(secrets).map((name) => [`${name}-file`, this.#filePath(name)])),
      join: true,
      coordinator: 'managed',
      ...this.#node.settings,
    };
    const content = Buffer.from(`${JSON.stringify(config, null, 2)}\n`);
    files.writeFileAtomicSync(path.join(this.#root, folderConfigName), content);
  }

  #tlsSettings(): Record<string, string> {
    const generatedFiles = {
      'tls-cert': this.#filePath('node.crt'),
      'tls-key': this.#filePath('node.key'),
      'tls-ca': this.#filePath('ca.crt'),
      'tls-ca-key': this.#filePath('ca.key'),
    };
    return this.hasExternalCertificates ? {} : generatedFiles;
  }
}

/** The address of this machine in its network. @throws QuorateError INVALID_ARGUMENT if there are several, or none */
function ownAddress(): string {
  const external = ownAddresses()
    .filter(({ family, isVirtual }) => family === 'IPv4' && !isVirtual)
    .map(({ address }) => address);
  const [only] = external;
  if (only === undefined || external.length > 1) {
    const found = only === undefined ? 'no address in a network' : `several addresses: ${external.join(', ')}`;
    throw new QuorateError('INVALID_ARGUMENT', `this machine has ${found}`, {
      hint: 'Say which one the other nodes can reach: --advertise-address ADDRESS',
    });
  }
  return only;
}
