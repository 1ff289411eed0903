import path from 'node:path';
import { QuorateError } from '../errors/interface.ts';
import type { FileHandle, FileSystem, Random } from './types.ts';

/** A changing operation, as passed to the fault plan. */
export interface SimulatedOperation {
  /** Counts from 0 over the lifetime of the file system. */
  readonly index: number;
  readonly kind: 'create' | 'write' | 'truncate' | 'sync' | 'make-directory' | 'rename' | 'remove' | 'sync-directory';
  readonly path: string;
}

/**
 * How an operation fails:
 * - `disk-full`: a write is partial; other operations have no effect.
 * - `io-error`: a write is partial or complete; a sync never writes some sectors.
 * - `power-loss`: all operations fail until `restart`. This one may or may not take effect.
 */
export type SimulatedFault = 'disk-full' | 'io-error' | 'power-loss';

export type FaultPlan = (operation: SimulatedOperation) => SimulatedFault | undefined;

type Node = SimulatedFile | 'directory';

type NameChange =
  | { readonly kind: 'link'; readonly path: string; readonly node: Node }
  | { readonly kind: 'unlink'; readonly path: string }
  | { readonly kind: 'rename'; readonly path: string; readonly from: string; readonly node: Node }
  | { readonly kind: 'rename-directory'; readonly path: string; readonly from: string };

/**
 * Files in memory that behave like a disk with a page cache. A power loss may drop each sector that was not fsynced, and each change
 * to a directory that was not synced. All randomness comes from the given `Random`.
 */
export class SimulatedFileSystem implements FileSystem {
  readonly #random: Random;
  #names = new Map<string, Node>([['/', 'directory']]);
  #durableNames = new Map(this.#names);
  #pendingNames: NameChange[] = [];
  #plan: FaultPlan = () => undefined;
  #operations = 0;
  /** Number of restarts. Handles from before a restart are invalid. */
  #restarts = 0;
  #hasPower = true;
  #freeBytes = Number.MAX_SAFE_INTEGER;

  constructor(random: Random) {
    this.#random = random;
  }

  /** Number of changing operations so far. */
  get operations(): number {
    return this.#operations;
  }

  /** Sets which operations fail from now on. */
  planFaults(plan: FaultPlan): void {
    this.#plan = plan;
  }

  /** Simulates a power loss: randomly drops changes that were not synced. */
  losePower(): void {
    for (const change of this.#pendingNames) {
      if (this.#random.next() < 0.5) {
        applyNameChange(this.#durableNames, change);
      }
    }
    const survivors = new Map<Node, Node>();
    for (const [name, node] of this.#durableNames) {
      if (hasParent(this.#durableNames, name)) {
        survivors.set(node, survivors.get(node) ?? (node === 'directory' ? node : node.afterPowerLoss(this.#random)));
      } else {
        this.#durableNames.delete(name);
      }
    }
    this.#durableNames = new Map([...this.#durableNames].map(([name, node]) => [name, survivors.get(node) ?? node]));
    this.#names = new Map(this.#durableNames);
    this.#pendingNames = [];
    this.restart();
  }

  /** Simulates kill -9: handles become invalid, but the page cache remains. */
  restart(): void {
    this.#restarts += 1;
    this.#hasPower = true;
    this.#plan = () => undefined;
  }

  openSync(filePath: string, mode: 'read' | 'readwrite' | 'create'): FileHandle {
    this.#checkPower();
    const existing = this.#names.get(filePath);
    if (mode === 'create') {
      return this.#createFile(filePath, existing);
    }
    return this.#handle(filePath, this.#fileAt(filePath, existing), mode === 'readwrite');
  }

  existsSync(filePath: string): boolean {
    this.#checkPower();
    return this.#names.has(filePath);
  }

  fileSizeSync(filePath: string): number {
    this.#checkPower();
    const node = this.#names.get(filePath);
    return node === undefined || node === 'directory' ? 0 : node.sizeBytes;
  }

  listSync(directory: string): string[] {
    this.#checkPower();
    const prefix = directory === '/' ? directory : `${directory}/`;
    const below = [...this.#names.keys()].flatMap((name) =>
      name.startsWith(prefix) ? [name.slice(prefix.length)] : [],
    );
    return below.filter((name) => name !== '' && !name.includes('/')).sort();
  }

  makeDirectorySync(directory: string): void {
    if (this.#names.get(directory) !== 'directory') {
      this.makeDirectorySync(path.posix.dirname(directory));
      this.#begin('make-directory', directory);
      this.#change({ kind: 'link', path: directory, node: 'directory' });
    }
  }

  renameSync(from: string, to: string): void {
    if (this.#names.get(from) === 'directory') {
      return this.#renameDirectory(from, to);
    }
    const node = this.#fileAt(from, this.#names.get(from));
    this.#begin('rename', from);
    this.#change({ kind: 'rename', path: to, from, node });
  }

  /** As in a file system with a journal, the names inside the directory reach the disk before its new name does. */
  #renameDirectory(from: string, to: string): void {
    this.#begin('rename', from);
    // Changes are kept by path. Those of a removed directory with the new name must not reach the files of this one later.
    this.#makeDurable((change) => isWithin(change.path, from) || isWithin(change.path, to));
    this.#change({ kind: 'rename-directory', path: to, from });
  }

  removeSync(filePath: string): void {
    this.#checkPower();
    const below = [...this.#names.keys()].filter((name) => isWithin(name, filePath));
    for (const name of below.reverse()) {
      this.#begin('remove', name);
      this.#change({ kind: 'unlink', path: name });
    }
  }

  syncDirectorySync(directory: string): void {
    this.#begin('sync-directory', directory);
    const isEntry = (name: string) => path.posix.dirname(name) === directory;
    this.#makeDurable((change) => isEntry(change.path) || (change.kind === 'rename-directory' && isEntry(change.from)));
  }

  #makeDurable(belongs: (change: NameChange) => boolean): void {
    for (const change of this.#pendingNames.filter(belongs)) {
      applyNameChange(this.#durableNames, change);
    }
    this.#pendingNames = this.#pendingNames.filter((change) => !belongs(change));
  }

  readFileSync(filePath: string): Uint8Array {
    this.#checkPower();
    return this.#fileAt(filePath, this.#names.get(filePath)).bytes.slice();
  }

  writeFileAtomicSync(filePath: string, content: Uint8Array): void {
    this.#replaceFile(filePath, content, (handle) => handle.syncSync());
    this.syncDirectorySync(path.posix.dirname(filePath));
  }

  replaceFileSync(filePath: string, content: Uint8Array): void {
    this.#replaceFile(filePath, content);
  }

  #replaceFile(filePath: string, content: Uint8Array, sync: (handle: FileHandle) => void = () => {}): void {
    const temporary = `${filePath}.tmp`;
    this.removeSync(temporary);
    const handle = this.openSync(temporary, 'create');
    handle.writeSync(content, 0);
    sync(handle);
    handle.closeSync();
    this.renameSync(temporary, filePath);
  }

  freeBytesSync(_filePath: string): number {
    this.#checkPower();
    return this.#freeBytes;
  }

  /** A simulated disk has no size. */
  totalBytesSync(_filePath: string): number {
    return 0;
  }

  /** Sets the result of `freeBytesSync`. Writes still succeed unless a fault is planned. */
  setFreeBytes(freeBytes: number): void {
    this.#freeBytes = freeBytes;
  }

  #createFile(filePath: string, existing: Node | undefined): FileHandle {
    if (existing !== undefined || !this.#names.has(path.posix.dirname(filePath))) {
      throw fileError(filePath, existing === undefined ? 'ENOENT' : 'EEXIST');
    }
    this.#begin('create', filePath);
    const file = new SimulatedFile();
    this.#change({ kind: 'link', path: filePath, node: file });
    return this.#handle(filePath, file, true);
  }

  #fileAt(filePath: string, node: Node | undefined): SimulatedFile {
    if (node === undefined || node === 'directory') {
      throw fileError(filePath, node === undefined ? 'ENOENT' : 'EISDIR');
    }
    return node;
  }

  #change(change: NameChange): void {
    applyNameChange(this.#names, change);
    this.#pendingNames.push(change);
  }

  #checkPower(): void {
    if (!this.#hasPower) {
      throw fileError('the machine', 'POWER');
    }
  }

  /** Counts an operation, and fails it if that is planned. `onFault` applies its partial effect. */
  #begin(
    kind: SimulatedOperation['kind'],
    filePath: string,
    onFault: (fault: SimulatedFault) => void = () => {},
  ): void {
    this.#checkPower();
    const fault = this.#plan({ index: this.#operations, kind, path: filePath });
    this.#operations += 1;
    if (fault !== undefined) {
      onFault(fault);
      this.#hasPower = fault !== 'power-loss';
      throw fileError(filePath, { 'disk-full': 'ENOSPC', 'io-error': 'EIO', 'power-loss': 'POWER' }[fault]);
    }
  }

  #handle(filePath: string, file: SimulatedFile, writable: boolean): FileHandle {
    const restarts = this.#restarts;
    let open = true;
    const check = (mayWrite: boolean) => {
      this.#checkPower();
      if (!open || restarts !== this.#restarts || (mayWrite && !writable)) {
        throw fileError(filePath, 'EBADF');
      }
    };
    const readSync = (target: Uint8Array, position: number) => {
      check(false);
      const bytes = file.bytes.subarray(position, position + target.length);
      target.set(bytes);
      return bytes.length;
    };
    const writeSync = (source: Uint8Array, position: number) => {
      check(true);
      this.#begin('write', filePath, (fault) => this.#writePart(file, source, position, fault));
      file.write(position, source);
    };
    const closeSync = () => {
      open = false;
    };
    const syncSync = () => {
      check(false);
      this.#begin('sync', filePath, (fault) => fault === 'io-error' && file.failToSync(this.#random));
      file.sync();
    };
    return {
      descriptor: -1,
      readSync,
      read: (target, position) => Promise.resolve().then(() => readSync(target, position)),
      writeSync,
      write: (source, position) => Promise.resolve().then(() => writeSync(source, position)),
      truncateSync: (sizeBytes) => {
        check(true);
        this.#begin('truncate', filePath);
        file.truncate(sizeBytes);
      },
      syncSync,
      sync: () => Promise.resolve().then(syncSync),
      sizeSync: () => {
        check(false);
        return file.sizeBytes;
      },
      closeSync,
      [Symbol.dispose]: closeSync,
    };
  }

  /** On a full disk, a write is always partial. With other faults it may be complete. */
  #writePart(file: SimulatedFile, source: Uint8Array, position: number, fault: SimulatedFault): void {
    const isWhole = fault === 'power-loss' || (fault === 'io-error' && this.#random.next() < 0.5);
    const length = isWhole ? source.length : Math.floor(this.#random.next() * source.length);
    file.write(position, source.subarray(0, length));
  }
}

/** Whether a name is that of a directory, or of something below it. */
function isWithin(name: string, directory: string): boolean {
  return name === directory || name.startsWith(`${directory}/`);
}

function hasParent(names: ReadonlyMap<string, Node>, name: string): boolean {
  return name === '/' || (names.has(path.posix.dirname(name)) && hasParent(names, path.posix.dirname(name)));
}

function applyNameChange(names: Map<string, Node>, change: NameChange): void {
  if (change.kind === 'link') {
    names.set(change.path, change.node);
  } else if (change.kind === 'unlink') {
    names.delete(change.path);
  } else if (change.kind === 'rename-directory') {
    for (const [name, node] of [...names].filter(([one]) => isWithin(one, change.from))) {
      names.delete(name);
      names.set(change.path + name.slice(change.from.length), node);
    }
  } else if (names.has(change.from)) {
    // A directory entry names an inode, so the new name never leads to an earlier file that had the old name.
    names.delete(change.from);
    names.set(change.path, change.node);
  }
}

function fileError(filePath: string, systemCode: string): QuorateError {
  const code = systemCode === 'ENOSPC' ? 'DISK_FULL' : 'IO_ERROR';
  return new QuorateError(code, `simulated file system: ${systemCode} for ${filePath}`, {
    cause: new Error(systemCode),
    details: { path: filePath, systemCode },
  });
}

/** The unit that a disk writes atomically. */
const sectorBytes = 512;

type Change =
  | { readonly kind: 'write'; readonly offset: number; readonly bytes: Uint8Array }
  | { readonly kind: 'truncate'; readonly sizeBytes: number };

/** A growing buffer. Gaps are filled with zeros. */
class Content {
  #buffer = new Uint8Array(0);
  #sizeBytes = 0;

  get bytes(): Uint8Array {
    return this.#buffer.subarray(0, this.#sizeBytes);
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  write(offset: number, bytes: Uint8Array): void {
    this.resize(Math.max(this.#sizeBytes, offset + bytes.length));
    this.#buffer.set(bytes, offset);
  }

  resize(sizeBytes: number): void {
    if (sizeBytes > this.#buffer.length) {
      const larger = new Uint8Array(Math.max(sizeBytes, this.#buffer.length * 2));
      larger.set(this.bytes);
      this.#buffer = larger;
    }
    if (sizeBytes < this.#sizeBytes) {
      this.#buffer.fill(0, sizeBytes, this.#sizeBytes);
    }
    this.#sizeBytes = sizeBytes;
  }
}

/** A file whose changes stay in a simulated page cache until they are synced. */
export class SimulatedFile {
  readonly #cached = new Content();
  #durable = new Content();
  #pending: Change[] = [];

  /** The content that programs see, including unsynced changes. */
  get bytes(): Uint8Array {
    return this.#cached.bytes;
  }

  get sizeBytes(): number {
    return this.#cached.sizeBytes;
  }

  write(offset: number, bytes: Uint8Array): void {
    // `slice` would not copy a Buffer.
    const change: Change = { kind: 'write', offset, bytes: Uint8Array.from(bytes) };
    this.#pending.push(change);
    apply(this.#cached, change);
  }

  truncate(sizeBytes: number): void {
    const change: Change = { kind: 'truncate', sizeBytes };
    this.#pending.push(change);
    apply(this.#cached, change);
  }

  /** A successful fsync. */
  sync(): void {
    for (const change of this.#pending) {
      apply(this.#durable, change);
    }
    this.#pending = [];
  }

  /**
   * A failed fsync: some sectors are written. The others never will be, although programs still see them.
   */
  failToSync(random: Random): void {
    this.#keepSome(random);
  }

  /** The file after a power loss: each sector that was not fsynced may or may not be written. */
  afterPowerLoss(random: Random): SimulatedFile {
    this.#keepSome(random);
    const survivor = new SimulatedFile();
    survivor.write(0, this.#durable.bytes);
    survivor.sync();
    return survivor;
  }

  #keepSome(random: Random): void {
    const share = random.next();
    const keeps = () => random.next() < share;
    for (const change of this.#pending) {
      for (const part of partsOf(change)) {
        if (keeps()) {
          apply(this.#durable, part);
        }
      }
    }
    this.#pending = [];
  }
}

function apply(content: Content, change: Change): void {
  if (change.kind === 'write') {
    content.write(change.offset, change.bytes);
  } else {
    content.resize(change.sizeBytes);
  }
}

/** Splits a change into parts that a power loss can separate. */
function partsOf(change: Change): Change[] {
  if (change.kind === 'truncate') {
    return [change];
  }
  const parts: Change[] = [];
  const end = change.offset + change.bytes.length;
  for (let start = change.offset; start < end;) {
    const next = Math.min(end, (Math.floor(start / sectorBytes) + 1) * sectorBytes);
    parts.push({
      kind: 'write',
      offset: start,
      bytes: change.bytes.subarray(start - change.offset, next - change.offset),
    });
    start = next;
  }
  return parts;
}

/**
 * Random numbers that are the same for the same seed, for simulations and tests. Not for secrets.
 * Algorithm: mulberry32 by Tommy Ettinger, public domain.
 */
export function createSeededRandom(seed: number): Random {
  let state = seed >>> 0;
  const nextUint32 = () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return (mixed ^ (mixed >>> 14)) >>> 0;
  };
  return {
    next: () => nextUint32() / 0x1_0000_0000,
    bytes: (size) => new Uint8Array(size).map(nextUint32),
  };
}
