/** Opens application files. All of them share one thread for their nodes, which starts with the first and never keeps the process alive. */
import path from 'node:path';
import process from 'node:process';
import { rootDatabaseName } from '../../config/interface.ts';
import { readSettings, ThreadSignals } from '../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { ProcessExit } from '../../node/interface.ts';
import {
  createNodeRuntime,
  isWritable,
  LastExitListener,
  nodeFileSystem,
  warn,
  warnOnce,
} from '../../runtime/interface.ts';
import type { MemoryOptions } from '../../sqlite/interface.ts';
import { BlockingHost, type BlockingNode } from '../blocking-host.ts';
import { warningOf } from '../files/file-problems.ts';
import { orderlyExitCodes } from '../host-client.ts';
import type { FileRequest, OpenedFile } from '../host-messages.ts';
import type { HostOptions } from '../node-options.ts';
import { claimTarget } from '../shared-targets.ts';
import type { Engine } from './engine.ts';
import { type FileLocation, hasDatabase, locateFile, refuseMissedSettings, rememberLink } from './file-location.ts';
import { MemoryEngine } from './memory-engine.ts';
import { type NodeSettings, readNodeSettings } from './node-settings.ts';
import { OpenFile } from './open-file.ts';
import { ProgramWriters } from './own-writer.ts';
import { PlainReader, plainReadersOf } from './plain-reader.ts';
import { processGate } from './process-gate.ts';

/** How often it is tried to open a folder that a server has open, in milliseconds. */
const retryMs = 50;

export interface FileOptions {
  readonly readonly: boolean;
  readonly fileMustExist: boolean;
  readonly timeoutMs: number | undefined;
  /** See `Dialect`. */
  readonly doubleQuotedStrings: boolean;
}

/** What a connection needs that reads a file without its node. */
type PlainOptions = Pick<MemoryOptions, 'timeoutMs' | 'doubleQuotedStrings'>;

/** A node of which this thread has files open. */
interface UsedNode {
  readonly node: BlockingNode;
  readonly settings: NodeSettings;
  /** By their paths. */
  readonly files: Map<string, OpenFile>;
}

/** Shared by all copies of this module, which bundlers and hot reload make. */
const registry = Symbol.for('quorate.open-files');
const holder = globalThis as { [registry]?: OpenFiles | undefined };

const { clock } = createNodeRuntime();

/** Opens a connection to the database in a file. */
export function openFile(given: string, options: FileOptions): Engine {
  const location = locateFile(given);
  const { file } = location;
  const engine = connectBesideReaders(location, options);
  if (!(engine instanceof MemoryEngine)) {
    return engine;
  }
  const hasGate = settingsAt(location, options).host.limits.outputGate;
  return new PlainReader(engine, {
    file,
    hasDatabase: !isNewFile(location),
    reopen: () => connect(locateFile(location.link ?? file), options),
    bypassesGate: (current) => hasGate && current instanceof MemoryEngine && isAdopted(location, current),
  });
}

/** Whether the file of a plain reader has a database now. A reader of an unadopted change has a problem until the takeover. */
function isAdopted(location: FileLocation, reader: MemoryEngine): boolean {
  return !isNewFile(location) && hasDatabase(location.directory) && reader.health().problems.length === 0;
}

function settingsAt({ directory, settingsFile }: FileLocation, { timeoutMs }: FileOptions): NodeSettings {
  return holder[registry]?.settingsOf(directory) ?? readNodeSettings(directory, settingsFile, timeoutMs);
}

/** A file is not converted while it is open, so the plain readers of this thread make way if necessary. */
function connectBesideReaders(location: FileLocation, options: FileOptions): Engine {
  try {
    return connect(location, options);
  } catch (error) {
    const isLocked = isQuorateError(error) && error.code === 'DATABASE_LOCKED';
    if (!isLocked || plainReadersOf(location.file).length === 0) {
      throw error;
    }
    releaseReaders(location.file);
    return connect(location, options);
  }
}

function releaseReaders(file: string): void {
  for (const reader of plainReadersOf(file)) {
    reader.release();
  }
}

function isNewFile({ directory, relativePath }: FileLocation): boolean {
  return !nodeFileSystem.existsSync(path.join(directory, 'databases', relativePath && rootDatabaseName(relativePath)));
}

function connect(location: FileLocation, options: FileOptions): Engine {
  const { file } = location;
  const settings = settingsAt(location, options);
  const { readonly, fileMustExist, timeoutMs = settings.defaultTimeoutMs, doubleQuotedStrings } = options;
  const connection = { timeoutMs, doubleQuotedStrings };
  if (!readonly) {
    refuseMissedSettings(location);
  }
  const mustExist = readonly || fileMustExist;
  const isNew = isNewFile(location);
  const isMissing = !nodeFileSystem.existsSync(file);
  if (isNew && mustExist && isMissing && !mayRestore(location, settings)) {
    throw missingFileError();
  }
  if (isNew && !isMissing && staysPlain(location, settings, options)) {
    return openPlain(location, connection);
  }
  if (isNew) {
    // Creating a database is a write too.
    processGate().awaitEarlierWrites();
  }
  rememberLink(location);
  holder[registry] ??= new OpenFiles(BlockingHost.start(clock, { hasBucket: settings.restoresFiles }));
  try {
    const open = holder[registry].open(location, settings, { readonly, mustExist, timeoutMs });
    return 'connect' in open ? open.connect({ readonly, ...connection }) : openUnadopted(location, open, connection);
  } catch (error) {
    if (!isQuorateError(error) || error.code !== 'DATABASE_NOT_FOUND') {
      throw error;
    }
    if (readonly && nodeFileSystem.existsSync(file)) {
      return openPlain(location, connection);
    }
    throw missingFileError(error);
  }
}

/** Whether a missing file can come from a backup, which only its node can find out. */
function mayRestore({ directory }: FileLocation, { restoresFiles, upstream, host }: NodeSettings): boolean {
  const hasBackup = (host.backup?.backupTo ?? 'none') !== 'none';
  return restoresFiles || (hasBackup && upstream === undefined && isWritable(path.dirname(directory)));
}

/** Reads a file that has no database. */
function openPlain({ file, relativePath, settingsFile }: FileLocation, options: PlainOptions): Engine {
  if (relativePath === '' && nodeFileSystem.existsSync(settingsFile)) {
    warnOnce(`${settingsFile} has no effect until ${file} is opened for writing.`);
  }
  return new MemoryEngine({ file, ...options });
}

/** Reads a file as another program has left it. Its problems end with the next takeover, which begins a new content. */
function openUnadopted(
  { file, directory }: FileLocation,
  { name, problems = [] }: OpenedFile,
  options: PlainOptions,
): Engine {
  const content = () => readSettings(nodeFileSystem, path.join(directory, 'databases', name)).content;
  const unadopted = content();
  return new MemoryEngine({ file, ...options }, () => (content() === unadopted ? problems : []));
}

/** Whether a file without a database is only read, and cannot get its content from elsewhere. It then stays as it is. */
function staysPlain(
  { file, relativePath }: FileLocation,
  { upstream, restoresFiles }: NodeSettings,
  { readonly }: FileOptions,
): boolean {
  if (upstream !== undefined || restoresFiles) {
    return false;
  }
  const isUnderRoot = relativePath !== '';
  return readonly || (isUnderRoot && nodeFileSystem.existsSync(file) && !isWritable(file));
}

/** Size of a SQLite file without tables, in bytes: one page of the default size. */
const emptyFileBytes = 4096;

/** The content of a file is data to upload, but its node learns of it only after it has started. */
function bucketFor(file: string, { host: { bucket } }: NodeSettings): HostOptions['bucket'] {
  const sizeOf = (one: string) => (nodeFileSystem.existsSync(one) ? nodeFileSystem.fileSizeSync(one) : 0);
  const hasContent = sizeOf(file) + sizeOf(`${file}-wal`) > emptyFileBytes;
  return bucket && hasContent ? { ...bucket, bucketMustExist: bucket.bucketMustExist ?? false } : bucket;
}

function missingFileError(cause?: unknown): QuorateError {
  return new QuorateError('IO_ERROR', 'unable to open database file', { cause, details: { sqliteErrorNumber: 14 } });
}

interface OpenOptions {
  readonly readonly: boolean;
  readonly mustExist: boolean;
  readonly timeoutMs: number;
}

/** The open files of this thread. */
class OpenFiles {
  readonly #host: BlockingHost;
  readonly #writers: ProgramWriters;
  /** By their data directories. */
  readonly #nodes = new Map<string, UsedNode>();
  /** Whether any node may be running. Nodes outlive their open files. */
  #hasNodes = false;
  /** Present once the process is ending. */
  #exit: ProcessExit | undefined;

  constructor(host: BlockingHost) {
    this.#host = host;
    this.#writers = new ProgramWriters(host);
    const onExit = (code: number) => {
      this.#exit = {
        hasFailed: !orderlyExitCodes.has(code),
        mayWriteLater: !lastListener.isNextAfter(onExit),
      };
      this.#saveIfExiting();
    };
    process.on('exit', onExit);
    const lastListener = new LastExitListener(() => {
      if (this.#hasNodes) {
        host.request('closeGrpc', undefined);
      }
    });
    void host.client.ended.then(() => {
      process.off('exit', onExit);
      lastListener[Symbol.dispose]();
      holder[registry] = undefined;
    });
  }

  /** Undefined unless a file of this data directory is open. */
  settingsOf(directory: string): NodeSettings | undefined {
    return this.#nodes.get(directory)?.settings;
  }

  /** Returns only the answer of the node for a file that it has not adopted. */
  open(location: FileLocation, settings: NodeSettings, options: OpenOptions): OpenFile | OpenedFile {
    const { file, directory, relativePath } = location;
    const used = this.#nodes.get(directory) ?? this.#useNode(location, settings, options);
    const sharesBackupTarget = relativePath === '' && settings.isTargetShared;
    try {
      return this.#openIn(used, {
        file,
        relativePath,
        upstream: settings.upstream,
        mustExist: options.mustExist,
        readonly: options.readonly,
        backupTo: settings.host.backup?.backupTo,
        missedRoot: location.missedRoot,
        sharesBackupTarget,
      });
    } finally {
      this.#leaveIfUnused(used);
    }
  }

  #useNode(
    { file, directory, relativePath, ownName }: FileLocation,
    settings: NodeSettings,
    { readonly, mustExist, timeoutMs }: OpenOptions,
  ): UsedNode {
    claimTarget(settings.host, 'file');
    const node = this.#host.nodeOf(directory);
    const isRequired = readonly || (mustExist && !nodeFileSystem.existsSync(file));
    const options = {
      ...settings.host,
      bucket: bucketFor(file, settings),
      ownName,
      sharesBackupTarget: settings.isTargetShared,
      requiredDatabase: isRequired && !hasDatabase(directory) ? (ownName ?? rootDatabaseName(relativePath)) : undefined,
    };
    if (patiently(timeoutMs, () => node.request('useNode', { options, isReplica: settings.upstream !== undefined }))) {
      warnAll(settings.warnings);
    }
    const used = { node, settings, files: new Map<string, OpenFile>() };
    this.#nodes.set(directory, used);
    this.#hasNodes = true;
    return used;
  }

  #openIn(used: UsedNode, request: FileRequest): OpenFile | OpenedFile {
    const { node, files } = used;
    const existing = files.get(request.file);
    if (existing?.isInStatement) {
      return existing;
    }
    const opened = node.request('openFile', request);
    warnAll(opened.warnings);
    for (const problem of opened.problems ?? []) {
      warnOnce(warningOf(problem));
    }
    if (opened.isUnadopted) {
      return opened;
    }
    if (!opened.isInPlace && existing === undefined) {
      releaseReaders(request.file);
    }
    if (request.upstream !== undefined) {
      receiveContent(node, opened.name);
    }
    const onClosed = () => {
      files.delete(request.file);
      this.#leaveIfUnused(used);
    };
    const awaitContent = (formerTxId: number) => request.upstream && receiveContent(node, opened.name, formerTxId);
    const afterWrite = () => this.#saveIfExiting();
    // Later connections share this request, and may write.
    const shared = { ...request, readonly: false };
    const file =
      existing ??
      new OpenFile({
        node,
        request: shared,
        opened,
        writers: this.#writers,
        clock,
        liveness: this.#host.client.liveness,
        awaitContent,
        afterWrite,
        onClosed,
      });
    files.set(request.file, file);
    return file;
  }

  #leaveIfUnused({ node, files }: UsedNode): void {
    if (files.size === 0) {
      this.#nodes.delete(node.directory);
      this.#hasNodes = node.request('leaveNode', undefined).hasNodes;
    }
  }

  /** Completes the files and their backups. Later listeners of the event `exit` can still write, and this then runs after each commit. */
  #saveIfExiting(): void {
    const exit = this.#exit;
    if (exit === undefined) {
      return;
    }
    const hasFailed = !processGate().beforeExit() || exit.hasFailed;
    if (!this.#hasNodes) {
      return;
    }
    for (const file of [...this.#nodes.values()].flatMap(({ files }) => [...files.values()])) {
      if (!exit.mayWriteLater) {
        file.rollBack();
      }
      file.closeReaders();
    }
    for (const warning of this.#host.request('prepareExit', { ...exit, hasFailed })) {
      warnOnce(warning);
    }
  }
}

function warnAll(messages: readonly string[]): void {
  for (const message of messages) {
    warn(message);
  }
}

/** How long a new replica tries to reach its primary, which may be starting, in milliseconds. */
const connectMs = 10_000;
/** States of a replica in which an administrator must act. */
const hopeless: ReadonlySet<string> = new Set(['refused', 'diverged']);
/** States in which it gets its content, however long that takes. */
const receiving: ReadonlySet<string> = new Set(['streaming', 'copying', 'installing']);

/**
 * Waits until a new replica has what its primary had at the start: programs expect their tables at once.
 * @param formerTxId what the program has seen already, if the file is being copied again
 * @throws QuorateError UNAVAILABLE with the reason if there is no connection
 */
function receiveContent(node: BlockingNode, name: string, formerTxId = 0): void {
  const signals = new ThreadSignals();
  let wanted: number | undefined;
  let connectedMs = clock.monotonicMs();
  for (;;) {
    const [status] = node.request('status', { name });
    const { replication, appliedTxId = 0 } = status?.open ?? {};
    const { state = '', reason = '', upstream, lagTransactions = 0 } = replication ?? {};
    wanted ??= state === 'streaming' ? appliedTxId + lagTransactions : undefined;
    // The next request reports why a database has failed.
    if (appliedTxId >= (wanted ?? Math.max(1, formerTxId)) || status?.state === 'failed') {
      return;
    }
    connectedMs = receiving.has(state) ? clock.monotonicMs() : connectedMs;
    if (hopeless.has(state) || clock.monotonicMs() - connectedMs > connectMs) {
      throw new QuorateError('UNAVAILABLE', `there is no copy of ${upstream} yet: ${reason || 'it does not answer'}`, {
        hint: 'Check the options that begin with replication-primary, and that this server is running.',
      });
    }
    signals.waitForPost(0, retryMs);
  }
}

/** A process that does not share the folder, such as a server, may end soon. */
function patiently<Result>(timeoutMs: number, open: () => Result): Result {
  const untilMs = clock.monotonicMs() + timeoutMs;
  for (;;) {
    try {
      return open();
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'DATABASE_LOCKED' || clock.monotonicMs() > untilMs) {
        throw error;
      }
      new ThreadSignals().waitForPost(0, retryMs);
    }
  }
}
