import { MessageChannel } from 'node:worker_threads';
import { defaultPort } from '../config/interface.ts';
import {
  createPostNotifier,
  type Database,
  type DataThreadStart,
  encodePosition,
  portChannel,
  ServedWriter,
  SharedPositions,
  type Writer,
  type WriterChannel,
} from '../database/interface.ts';
import { assertInvariant, isQuorateError, QuorateError } from '../errors/interface.ts';
import {
  type ChangeSubscription,
  CollectionAdministration,
  createFromTemplate,
  DatabaseAccess,
  extensionProblems,
  type FollowRequest,
  type Identity,
  inheritedRule,
  type ManagedDatabase,
  type Node,
  openChangeStream,
  refuseSystemDatabase,
  type SqlEndpoint,
  type SubscriptionRequest,
  sourceDatabaseOf,
  standalonePrimary,
  statusJson,
  undoUnusedRestore,
  updateDatabase,
  visibleClusterStatus,
  writerOf,
} from '../node/interface.ts';
import { whenResolved } from '../runtime/interface.ts';
import { createEmptyInGroup, createInGroup, deleteEverywhere } from '../server/interface.ts';
import type { Statement } from '../sqlite/interface.ts';
import { missingExtension } from '../sqlite/interface.ts';
import { ApplicationFiles } from './files/application-files.ts';
import type { Attachment, HostCall, HostCalls, WriterPlace } from './host-messages.ts';
import { openDatabaseStatus } from './open-database-status.ts';
import { awaitRestored, PendingPins, pinCopy } from './pinned-copy.ts';
import { forwardedWrites } from './processes/forwarded-writes.ts';
import type { DatabaseStatus, Health, HealthProblem, UpstreamOptions } from './types.ts';

/** A database of this node that another process uses. */
export interface SharedDatabase extends Pick<Attachment, 'directory' | 'limits'> {
  readonly positions: SharedPositions;
  /** Finds the writer for each request. */
  readonly writer: () => Writer;
  /** Resolves when the database is closed, for example because it was deleted. */
  readonly ended: Promise<void>;
  readonly release: () => void;
}

type Handlers = { [K in HostCall]: (request: HostCalls[K]['request']) => Promise<HostCalls[K]['answer']> };

/** Maximum number of problems in a health report. One failure can affect thousands of databases. */
const maxProblems = 100;

/** The application may read and write all of its databases. */
const application: Identity = {
  user: '',
  idempotencyKeyOwner: '',
  isNode: false,
  tokenId: '',
  isUnscoped: true,
  isSysadmin: true,
  may: () => true,
  require: () => {},
  requireSysadmin: () => {},
  historyStartMs: () => 0,
};

/** Handles the requests that the application's thread sends to its node. */
export class NodeHost {
  readonly files: ApplicationFiles;
  readonly #node: Node;
  readonly #collections: CollectionAdministration;
  readonly #sql: SqlEndpoint;
  readonly #pendingPins: PendingPins;
  readonly #close: () => Promise<void>;
  readonly #handlers: Handlers;
  readonly #changes = new Map<number, ChangeSubscription>();
  #nextStream = 1;
  /** For each attachment of a database, a function that ends its use. */
  readonly #attached = new Map<string, (() => void)[]>();

  /** The thread of an application that blocks. */
  #program: DataThreadStart | undefined;

  /** @param close ends the node and its network */
  constructor(node: Node, close: () => Promise<void>) {
    this.#node = node;
    this.#collections = new CollectionAdministration(node);
    this.#sql = { node, admit: () => {}, maxTimeoutMs: Infinity, positionWaitMs: Infinity };
    this.#pendingPins = new PendingPins(node);
    this.files = new ApplicationFiles(node, this);
    this.#close = () => {
      this.files[Symbol.dispose]();
      this.#pendingPins[Symbol.dispose]();
      return close();
    };
    this.#handlers = {
      attach: (request) => this.#attach(request),
      lend: (request) => this.#lend(request),
      detach: async ({ name }) => this.#detach(name),
      create: ({ name, template }) => (template === undefined ? this.#create(name) : this.#copy(name, template)),
      openFile: (request) => this.files.open(request),
      checkpointFile: (request) => this.files.checkpoint(request),
      closeFile: (request) => this.files.close(request),
      ensure: ({ name }) => this.#ensure(name),
      follow: ({ name, upstream }) => this.#follow(name, upstream),
      update: (request) => this.#update(request),
      refresh: ({ name }) =>
        this.#node.databases
          .get(name)
          .refresh()
          .then(() => undefined),
      delete: ({ name, source }) => this.#delete(name, source),
      health: async () => healthOf(node, await this.files.findProblems()),
      roles: () => Promise.resolve(this.#node.groups?.roles() ?? []),
      status: ({ name }) => Promise.resolve(this.#status(name)),
      import: ({ name, path }) => this.#import(name, path),
      export: ({ name, path }) => this.#export(name, path),
      digest: ({ name }) => this.#digest(name),
      query: (request) => this.#query(request),
      clusterDatabases: async () => statusJson(visibleClusterStatus(node, application)).databases,
      readAnywhere: ({ name, sql }) => this.#read(name, { sql }, { bigint: true }),
      writeAnywhere: async ({ name, statements }) => {
        await new DatabaseAccess(this.#sql, name, application).transact(statements.map((sql) => ({ sql })));
        return undefined;
      },
      openChanges: ({ name, wanted }) => this.#openChanges(name, wanted),
      nextChanges: (request) => this.#nextChanges(request),
      closeChanges: (request) => this.#closeChanges(request),
      close: () => this.#close().then(() => undefined),
    };
  }

  handle<K extends HostCall>(kind: K, request: HostCalls[K]['request']): Promise<HostCalls[K]['answer']> {
    return this.#handlers[kind](request);
  }

  /** Returns the database; waits if it is still being opened or imported. */
  async #require(name: string): Promise<Database> {
    refuseSystemDatabase(name);
    await awaitRestored(this.#node, name);
    const managed = this.#node.databases.get(name);
    if (managed.state === 'opening' || managed.state === 'importing') {
      await managed.open();
      // The database may have opened empty.
      await awaitRestored(this.#node, name);
    }
    return await managed.wake();
  }

  /** Keeps a database open until `release`. */
  async #hold(name: string): Promise<{ readonly database: Database; readonly release: () => void }> {
    if (!(await pinCopy(this.#node, name))) {
      this.#pendingPins.add(name);
    }
    const release = this.#node.databases.get(name).keepOpen();
    const database = await this.#require(name).catch((error: unknown) => {
      release();
      throw error;
    });
    return { database, release };
  }

  /** Opens a database for another process. */
  async share(name: string): Promise<SharedDatabase> {
    const { database, release: releaseHold } = await this.#hold(name);
    using holding = new DisposableStack();
    holding.defer(releaseHold);
    // Another process learns of positions too late to hold its output.
    holding.use(await database.gate.suspend());
    const held = holding.move();
    const release = () => held.dispose();
    return {
      directory: database.directory,
      limits: this.#node.options.databaseLimits,
      positions: new SharedPositions(database.sharedPositions),
      writer: this.#writerOf(database),
      ended: database.ended,
      release,
    };
  }

  /** Finds the writer for each request; for a replica that forwards writes, that of its primary. */
  #writerOf(database: Database): () => Writer {
    const forwarded = forwardedWrites(this.#node, database);
    return () => (database.settings.role === 'primary' ? writerOf(this.#node, database, 'client') : forwarded);
  }

  async #attach(request: HostCalls['attach']['request']): Promise<HostCalls['attach']['answer']> {
    const { name } = request;
    const { database, release } = await this.#hold(name);
    this.#attached.set(name, [...(this.#attached.get(name) ?? []), release]);
    return {
      name,
      directory: database.directory,
      ...(await this.#connect(database, request)),
      limits: this.#node.options.databaseLimits,
      positions: database.sharedPositions,
      isGated: this.#node.options.databaseLimits.outputGate,
    };
  }

  #detach(name: string): undefined {
    const releases = this.#attached.get(name) ?? [];
    releases.pop()?.();
    if (releases.length === 0) {
      this.#attached.delete(name);
    }
  }

  async #lend({ name, to, limitMs, isRequired }: HostCalls['lend']['request']): Promise<WriterPlace> {
    this.#program = to ?? this.#program;
    assertInvariant(this.#program !== undefined, 'the first request says where the writer goes');
    const database = await this.#require(name);
    const isInGroup = this.#node.databases.isInGroup(name);
    const mayLend =
      isRequired && isInGroup ? await this.#leadsGroup(database, limitMs) : this.#isFasterInProgram(database);
    // A degraded writer stays where it is until its replicas are back, so waiting for it would not help.
    if (!mayLend || database.ackReport().status === 'degraded') {
      return 'elsewhere';
    }
    const terms = { limitMs, yieldsToOthers: isInGroup && !isRequired };
    return (await database.lendWriter(this.#program, terms)) ? 'here' : 'busy';
  }

  /**
   * A write that passes through this thread waits behind all its other work, such as uploads and elections, and blocks the program meanwhile.
   * Without the output gate, the write of a group waits for this thread anyway, because its acknowledgements arrive here.
   */
  #isFasterInProgram(database: Database): boolean {
    const { databases, groups, options } = this.#node;
    if (!databases.isInGroup(database.name)) {
      // Some databases write more than their own rows.
      return database.settings.role === 'primary' && writerOf(this.#node, database, 'client') === database.writer;
    }
    const membership = groups?.find(database.name);
    const isLeading = membership?.primary?.isSelf === true && membership.isLeading && !membership.config?.deleted;
    return options.databaseLimits.outputGate && isLeading && this.#isOrdinaryPrimary(database);
  }

  #isOrdinaryPrimary({ name, settings }: Database): boolean {
    return settings.role === 'primary' && this.#node.databases.get(name).specification.part === undefined;
  }

  /** Whether this node is the primary of an ordinary database. During a failover, this waits and fails as a write does. */
  async #leadsGroup(database: Database, lockTimeoutMs: number): Promise<boolean> {
    if (this.#node.groups?.find(database.name)?.primary?.isSelf === false) {
      return false;
    }
    const transaction = await this.#writerOf(database)().begin({ lockTimeoutMs, isGated: true });
    await transaction.rollback();
    return this.#isOrdinaryPrimary(database);
  }

  /** A channel to the writer of the database; to that of its primary for a replica that forwards writes, and in a cluster. The node checks each write of a multi-primary member. */
  async #connect(
    database: Database,
    { signals, isMovable = false }: HostCalls['attach']['request'],
  ): Promise<WriterChannel> {
    const { role, replication } = database.settings;
    const isMember = this.#node.databases.get(database.name).specification.kind === 'member';
    const isDirect = !isMovable && !isMember && this.#node.groups === undefined;
    if (isDirect && (role === 'primary' || replication.forwardWrites !== true)) {
      return await database.connectWriter();
    }
    const { port1, port2 } = new MessageChannel();
    ServedWriter.serve(portChannel(port1, signals && createPostNotifier(signals)), this.#writerOf(database));
    const stopListening = whenResolved(database.ended, () => port1.close());
    port1.once('close', stopListening);
    return { port: port2 };
  }

  async #create(name: string, upstream?: UpstreamOptions): Promise<undefined> {
    const request = upstream === undefined ? standalonePrimary : followRequest(name, upstream);
    await createEmptyInGroup({ node: this.#node }, name, request);
    return undefined;
  }

  async #copy(name: string, template: string): Promise<undefined> {
    const node = this.#node;
    await pinCopy(node, template);
    const copy = () => createFromTemplate(node, name, template, standalonePrimary);
    return await this.#make(name, copy, await inheritedRule(node, template));
  }

  /** Creates a database; in a cluster, on all members. */
  async #make(
    name: string,
    make: () => Promise<unknown>,
    rule?: Parameters<typeof createInGroup>[3],
  ): Promise<undefined> {
    await createInGroup({ node: this.#node }, name, async () => void (await make()), rule);
    return undefined;
  }

  /** In a cluster, others may be creating it, too. */
  async #ensure(name: string): Promise<undefined> {
    const { databases } = this.#node;
    await this.#node.groups?.creator.settleInterruptedCreation(name);
    await pinCopy(this.#node, name);
    if (!databases.has(name)) {
      try {
        return await this.#create(name);
      } catch (error) {
        if (!isQuorateError(error) || error.code !== 'DATABASE_EXISTS') {
          throw error;
        }
        await pinCopy(this.#node, name);
      }
    }
    if (databases.isCreating(name)) {
      await this.#node.awaitContent(name);
    }
    if (!databases.has(name) || databases.isCreating(name)) {
      throw new QuorateError('UNAVAILABLE', `database ${name} is still being created`, { hint: 'Retry in a moment.' });
    }
    return undefined;
  }

  /** Adds a source to a collection. If that fails, a replica that this call has created for the source is deleted. */
  async #addSource(name: string, source: string, upstream: UpstreamOptions): Promise<undefined> {
    const { databases } = this.#node;
    const replica = sourceDatabaseOf({ database: name, source });
    const isNew = !databases.has(replica);
    await this.#follow(replica, upstream);
    try {
      await this.#collections.add({ database: name, source });
    } catch (error) {
      if (isNew) {
        // The catalog refuses the deletion if the collection has the source in spite of the error.
        await databases.delete(replica).catch(() => {});
      }
      throw error;
    }
    return undefined;
  }

  /** Makes the database a replica of `upstream`, unless it already is one. Never demotes a primary. */
  async #follow(name: string, upstream: UpstreamOptions): Promise<undefined> {
    const { source, database = name, ...others } = upstream;
    if (source !== undefined) {
      return await this.#addSource(name, source, { ...others, database });
    }
    await undoUnusedRestore(this.#node, name);
    if (!this.#node.databases.has(name)) {
      return await this.#create(name, upstream);
    }
    const { role, replication } = (await this.#require(name)).settings;
    if (role === 'primary') {
      throw new QuorateError('WRONG_ROLE', `database ${name} is a primary on this node, not a replica`, {
        hint: "Use another name for the replica, or change the role: node.updateDatabase(name, { role: 'replica', upstream }).",
      });
    }
    const wanted = followRequest(name, upstream);
    const current = replication.upstream;
    const keys = ['host', 'port', 'database', 'username', 'password'] as const;
    const { snapshotSchedule, forwardWrites } = upstream;
    const doesForward = forwardWrites === undefined || forwardWrites === (replication.forwardWrites ?? false);
    const isSame = current !== undefined && keys.every((key) => current[key] === wanted[key]);
    const hasSchedule = snapshotSchedule === undefined || snapshotSchedule === (replication.snapshotSchedule ?? 'off');
    if (!replication.enabled || !isSame || !hasSchedule || !doesForward) {
      await this.#update({ name, change: { role: 'replica', replicationEnabled: true, upstream } });
    }
    return undefined;
  }

  async #update({ name, change }: HostCalls['update']['request']): Promise<undefined> {
    const { role, force, replicationEnabled, upstream, snapshotSchedule = upstream?.snapshotSchedule } = change;
    const follow = upstream === undefined ? undefined : followRequest(name, upstream);
    await updateDatabase(this.#node, {
      database: name,
      role,
      force,
      replicationEnabled,
      primaryHost: follow?.host,
      primaryPort: follow?.port,
      primaryDatabase: follow?.database,
      primaryUsername: follow?.username,
      primaryPassword: follow?.password,
      replicationSnapshotSchedule: snapshotSchedule,
      replicationForwardWrites: upstream?.forwardWrites,
    });
    return undefined;
  }

  async #delete(name: string, source: string | undefined): Promise<undefined> {
    if (source === undefined) {
      await deleteEverywhere({ node: this.#node }, name);
    } else {
      await this.#collections.remove({ database: name, source });
    }
    return undefined;
  }

  #status(name: string | undefined): DatabaseStatus[] {
    const { databases } = this.#node;
    const wanted = name === undefined ? databases.list() : [databases.get(name)];
    return wanted.map(statusOf);
  }

  async #import(name: string, path: string): Promise<undefined> {
    const { databases } = this.#node;
    await awaitRestored(this.#node, name);
    await this.#node.groups?.creator.settleInterruptedCreation(name);
    const fill = () => databases.import(name, standalonePrimary, path);
    if (databases.has(name)) {
      await fill();
      return undefined;
    }
    return await this.#make(name, fill);
  }

  async #export(name: string, path: string): Promise<string> {
    return encodePosition(await (await this.#require(name)).exportTo(path));
  }

  async #digest(name: string): Promise<HostCalls['digest']['answer']> {
    const database = await this.#require(name);
    const { txId, digest } = await database.digest();
    const position = encodePosition(database.visiblePosition(txId));
    return { position, digest: Buffer.from(digest).toString('hex') };
  }

  async #query({ name, statement, ...options }: HostCalls['query']['request']) {
    await this.#require(name);
    return await this.#read(name, statement, options);
  }

  async #read(name: string, statement: Statement, options: Parameters<DatabaseAccess['read']>[1]) {
    const { results } = await new DatabaseAccess(this.#sql, name, application).read([statement], options);
    const [result] = results;
    assertInvariant(result !== undefined, 'a query of one statement has one result');
    return result;
  }

  async #openChanges(name: string, wanted: SubscriptionRequest): Promise<number> {
    const stream = this.#nextStream;
    this.#nextStream += 1;
    this.#changes.set(stream, await openChangeStream(this.#node, name, application, wanted));
    return stream;
  }

  async #nextChanges({ stream, processed }: HostCalls['nextChanges']['request']): Promise<readonly Uint8Array[]> {
    const subscription = this.#changes.get(stream);
    if (processed !== undefined) {
      subscription?.markProcessed(processed);
    }
    return ((await subscription?.next()) ?? []).map(({ json }) => json);
  }

  async #closeChanges({ stream, processed }: HostCalls['closeChanges']['request']): Promise<undefined> {
    const subscription = this.#changes.get(stream);
    this.#changes.delete(stream);
    if (processed !== undefined) {
      subscription?.markProcessed(processed);
    }
    await subscription?.[Symbol.asyncDispose]();
    return undefined;
  }
}

function followRequest(name: string, upstream: UpstreamOptions): FollowRequest {
  const { host, port = defaultPort, database = name, source: _, ...others } = upstream;
  return { role: 'replica', enabled: true, host, port, database, ...others };
}

/** @param ofFiles problems in spite of which reads and writes work */
function healthOf(node: Node, ofFiles: readonly HealthProblem[]): Health {
  const found = [...node.findProblems()];
  const problems = found.flatMap(({ code, text: message, hint, database }) =>
    code === undefined ? [] : [{ code, message, hint, database }],
  );
  const lacksBackup = ofFiles.some(({ code }) => code === 'BACKUP_UNAVAILABLE');
  const isHealthy = !lacksBackup && found.every(({ code, isTolerated }) => code === undefined || isTolerated);
  const warnings = extensionProblems({ missingExtension: missingExtension() }).map(({ text: message, hint }) => ({
    message,
    hint,
  }));
  return {
    isHealthy,
    problems: [...problems, ...ofFiles].slice(0, maxProblems),
    ...(warnings.length > 0 && { warnings }),
  };
}

function statusOf(managed: ManagedDatabase): DatabaseStatus {
  const { name, state, openDatabase, failure } = managed;
  return {
    name,
    state,
    open: openDatabase === undefined ? undefined : openDatabaseStatus(managed, openDatabase),
    failure: failure && { code: failure.code, message: failure.message, hint: failure.hint },
  };
}
