import { cpSync, existsSync } from 'node:fs';
import path from 'node:path';
import { asQuorateError } from '../../../src/errors/interface.ts';
import type { FileSystem } from '../../../src/runtime/interface.ts';
import { MemberNode } from '../groups/member-node.ts';
import type { MemberProcess } from '../groups/member-process.ts';
import type { ProcessParts } from '../simulated-host.ts';
import { ManagedProcess, type ManagedSurroundings } from './managed-process.ts';

/** A copy of the folder of a stopped node. */
export interface DiskImage {
  /** The address in its config file. */
  readonly address: string;
  /** The simulated files, by their paths in the folder; undefined for a folder. */
  readonly files: ReadonlyMap<string, Uint8Array | undefined>;
  /** A folder of the operating system with SQLite's files. */
  readonly realFiles: string;
}

/** One disk at one address. A machine that moves, or gets another disk, becomes a new one of these. */
export class ManagedNode extends MemberNode {
  protected override readonly isWatched = false;
  readonly #surroundings: ManagedSurroundings;
  /** What the next process does in place of running a server. */
  #command: ((process: ManagedProcess) => void) | undefined;

  constructor(address: string, directory: string, surroundings: ManagedSurroundings) {
    super(address, directory, surroundings.groupWorld);
    this.#surroundings = surroundings;
    this.heal();
  }

  get managed(): ManagedProcess | undefined {
    return this.running as ManagedProcess | undefined;
  }

  protected override newProcess(parts: ProcessParts): MemberProcess {
    return new ManagedProcess(parts, this.#surroundings);
  }

  protected override async open(process: MemberProcess): Promise<void> {
    if (this.#command !== undefined) {
      return this.#command(process as ManagedProcess);
    }
    await process.open().catch((error: unknown) => {
      if (asQuorateError(error).code !== 'CANCELLED') {
        throw error;
      }
    });
  }

  /** Runs a command in a process of its own, while the server is stopped. */
  async runCommand<T>(command: (process: ManagedProcess) => Promise<T>, downMs: number): Promise<T> {
    const { promise, resolve } = Promise.withResolvers<T>();
    this.#command = (process) => resolve(command(process));
    this.start();
    this.#command = undefined;
    try {
      return await promise;
    } finally {
      this.crash('kill', downMs);
    }
  }

  /** @param realFiles a new folder */
  takeImage(realFiles: string): DiskImage {
    const { files, directory } = this.machine;
    if (existsSync(directory)) {
      cpSync(directory, realFiles, { recursive: true });
    }
    return { address: this.name, files: new Map(readTree(files, directory, '')), realFiles };
  }

  /** Call this before its first start. */
  install(image: DiskImage): void {
    const { files, directory } = this.machine;
    for (const [name, content] of image.files) {
      const target = path.join(directory, name);
      content === undefined ? files.makeDirectorySync(target) : files.writeFileAtomicSync(target, content);
    }
    if (existsSync(image.realFiles)) {
      cpSync(image.realFiles, directory, { recursive: true });
    }
  }
}

function* readTree(files: FileSystem, root: string, name: string): Generator<[string, Uint8Array | undefined]> {
  const content = contentOf(files, path.join(root, name));
  yield [name, content];
  for (const child of content === undefined ? files.listSync(path.join(root, name)) : []) {
    yield* readTree(files, root, path.join(name, child));
  }
}

/** Undefined for a folder. */
function contentOf(files: FileSystem, filePath: string): Uint8Array | undefined {
  try {
    return files.readFileSync(filePath);
  } catch {
    return undefined;
  }
}
