import { defaultPort, processSocketFolder } from '../config/interface.ts';
import type { DataThreads } from '../database/interface.ts';
import { assertInvariant, isQuorateError } from '../errors/interface.ts';
import {
  Node,
  NodeBackups,
  type NodeOptions,
  type ProcessExit,
  type RoleEvent,
  restoreIfEmpty,
  version,
  workFolderOf,
} from '../node/interface.ts';
import { connectProcess, type Runtime } from '../runtime/interface.ts';
import { dialable, GrpcServer, rpcContext, type ServeBeside, Server, type ServerOptions } from '../server/interface.ts';
import { offerTemporaryFolder } from '../sqlite/interface.ts';
import { openCertificate } from '../tls/interface.ts';
import { requireOwnBackup } from './files/backup-owner.ts';
import type { HostCall, HostCalls, HostHandler, HostReady } from './host-messages.ts';
import { joinIfNew } from './joining.ts';
import { NodeHost } from './node-host.ts';
import type { HostOptions } from './node-options.ts';
import { hasJoinedProcesses } from './processes/joined-lock.ts';
import { JoinedNode, type OwnNode } from './processes/joined-node.ts';
import { ProcessServer } from './processes/process-server.ts';
import type { OpenedNode } from './processes/served-process.ts';
import { bucketCluster, defaultListenHost, memberOptions, nodeOptions } from './server-options.ts';

/** What a node gets from its thread. */
interface HostServices {
  readonly runtime: Runtime;
  /** Present if the nodes of application files share them. */
  readonly threads?: DataThreads;
  readonly onRole: (event: RoleEvent) => void;
}

/** A node with its endpoints. */
interface ServedNode extends AsyncDisposable {
  readonly node: Node;
  readonly grpc: GrpcServer | undefined;
}

/** A node that runs in this process. */
interface OwnedNode extends OpenedNode, OwnNode {
  readonly node: Node;
  readonly processes: ProcessServer;
}

/** The node of one data directory. It runs on this thread, unless another process runs it. */
export class HostedNode implements HostHandler {
  readonly #options: HostOptions;
  readonly #services: HostServices;
  #handler: HostHandler | undefined;
  #own: OwnedNode | undefined;
  /** The node of this process, also while it is starting. */
  #node: Node | undefined;
  #grpc: GrpcServer | undefined;

  constructor(options: HostOptions, services: HostServices) {
    this.#options = options;
    this.#services = services;
  }

  /** Undefined while another process runs the node. */
  get own(): OwnedNode | undefined {
    return this.#own;
  }

  async open(): Promise<HostReady> {
    await joinIfNew(this.#options, this.#services.runtime);
    const { host, ready } = (await this.#tryOpenHere()) ?? (await this.#join());
    // A process that has joined the node of another one still runs its own reads.
    offerTemporaryFolder(workFolderOf(this.#options.directory));
    this.#handler = host;
    return ready;
  }

  handle<K extends HostCall>(kind: K, request: HostCalls[K]['request']): Promise<HostCalls[K]['answer']> {
    assertInvariant(this.#handler !== undefined, 'requests are sent only to an open node');
    return this.#handler.handle(kind, request);
  }

  /** See `Node.prepareExit`. This also closes the application files. */
  async prepareExit(exit: ProcessExit): Promise<readonly string[]> {
    const files = this.#own?.host.files;
    await files?.updateList().catch(() => {});
    const warnings = await this.#node?.prepareExit(exit);
    return [...(warnings ?? []), ...((await files?.releaseAll()) ?? [])];
  }

  /** Call this last when the process ends. Node.js aborts the process if a gRPC call arrives while it terminates this thread. */
  async closeGrpc(): Promise<void> {
    await this.#grpc?.close(0);
  }

  /** Undefined if another process has the folder open. */
  async #tryOpenHere(): Promise<OwnedNode | undefined> {
    // The socket comes first, because a program that copies the directory of its node ends the lock on it.
    const link = await connectProcess(processSocketFolder(this.#options.directory));
    link?.close();
    try {
      return link === undefined ? await this.#openHere(this.#services.onRole) : undefined;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'DATABASE_LOCKED') {
        return undefined;
      }
      throw error;
    }
  }

  async #join(): ReturnType<typeof JoinedNode.join> {
    const { runtime, onRole } = this.#services;
    await checkForLater(this.#options, runtime);
    // This process is then one of those that the node serves.
    const open = () => this.#openHere(() => {});
    return await JoinedNode.join({ directory: this.#options.directory, version, open, onRole, runtime });
  }

  /** @param onRole gets the events of this process @throws QuorateError DATABASE_LOCKED if another process has the folder open */
  async #openHere(onRole: (event: RoleEvent) => void): Promise<OwnedNode> {
    const { runtime, threads } = this.#services;
    const started = Promise.withResolvers<OpenedNode>();
    started.promise.catch(() => {});
    const processes = new ProcessServer(this.#options.directory, started.promise, runtime);
    const acceptProcesses = async (): Promise<AsyncDisposable> => {
      await processes.listen();
      return { [Symbol.asyncDispose]: () => processes.close() };
    };
    const serveBeside: ServeBeside = async (node) => {
      this.#node = node;
      if (this.#options.ownName !== undefined) {
        node.applicationFiles.defaultOwnName = this.#options.ownName;
        // Before the databases open, so that none has to be opened twice.
        node.applicationFiles.add(node.applicationFiles.ownName, '');
      }
      return await acceptProcesses();
    };
    const tellAll = (event: RoleEvent) => {
      onRole(event);
      processes.tellRole(event);
    };
    try {
      const member = memberOptions(this.#options, runtime.logger);
      const { node, grpc, ...running } = await (member === undefined
        ? this.#startNode(serveBeside, acceptProcesses)
        : startMember({ ...withUsableGate(member), threads, onRole: tellAll }, runtime, serveBeside));
      this.#grpc = grpc;
      const host = new NodeHost(node, async () => await running[Symbol.asyncDispose]());
      const ready = { ...node.identity, address: grpc?.address, generatedPassword: node.generatedPassword };
      started.resolve({ host, ready });
      const close = () => host.handle('close', undefined);
      this.#own = { host, ready, node, processes, serve: (link) => processes.serve(link), close };
      return this.#own;
    } catch (error) {
      started.reject(error);
      throw error;
    }
  }

  /** Starts a node of its own, which listens only if it is told to. */
  async #startNode(serveBeside: ServeBeside, acceptProcesses: () => Promise<AsyncDisposable>): Promise<ServedNode> {
    const options = this.#options;
    const { runtime, threads } = this.#services;
    await using opening = new AsyncDisposableStack();
    const settings = withUsableGate({ ...nodeOptions(options), threads, cluster: await bucketCluster(options) });
    // Opening a bucket can take longer than other processes wait for the socket of a locked folder.
    const node = opening.use(await Node.open(settings, runtime, undefined, acceptProcesses));
    opening.use(await serveBeside(node));
    const server = await listen(node, options);
    opening.defer(async () => {
      await node.handOverEarly();
      node.stopStreams();
      await server?.close(options.limits.drainTimeoutMs);
    });
    await restoreIfEmpty(node, {
      onlyDatabase: options.ownName === undefined ? undefined : node.applicationFiles.ownName,
      checkOwner: options.sharesBackupTarget ? (name) => requireOwnBackup(node, name) : undefined,
    });
    await node.start(server && dialable(server.address));
    const opened = opening.move();
    return { node, grpc: server, [Symbol.asyncDispose]: () => opened.disposeAsync() };
  }
}

/** Switches the output gate off if processes of the previous node still read the files. */
function withUsableGate<Options extends NodeOptions>(options: Options): Options {
  const { databaseLimits, directory } = options;
  const outputGate = databaseLimits.outputGate && !hasJoinedProcesses(directory);
  return { ...options, databaseLimits: { ...databaseLimits, outputGate } };
}

/** Starts the server of a folder that belongs to a cluster. */
async function startMember(options: ServerOptions, runtime: Runtime, serveBeside: ServeBeside): Promise<ServedNode> {
  const server = await Server.start(options, runtime, undefined, serveBeside);
  return { node: server.node, grpc: server.grpc, [Symbol.asyncDispose]: () => server[Symbol.asyncDispose]() };
}

async function listen(node: Node, options: HostOptions): Promise<GrpcServer | undefined> {
  if (options.listen === undefined) {
    return undefined;
  }
  const { host = defaultListenHost, port = defaultPort } = options.listen;
  return await GrpcServer.listen(rpcContext(node), { host, port });
}

/** Refuses options with which this process could not continue the node of another one. @throws QuorateError INVALID_ARGUMENT, IO_ERROR */
async function checkForLater(options: HostOptions, runtime: Runtime): Promise<void> {
  const { backup, tls } = nodeOptions(options);
  using _certificate = openCertificate(runtime, tls, []);
  await using backups = new NodeBackups(runtime, { ...backup, allowPlainText: tls.allowPlainText });
  await backups.validateTargets();
}
