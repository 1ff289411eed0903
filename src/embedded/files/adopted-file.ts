import { createHash } from 'node:crypto';
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import { decodeText } from '../../formats/interface.ts';
import { type Clock, fileState, nodeFileSystem as files } from '../../runtime/interface.ts';

/** The state of a file and of its WAL, without reading them. */
interface FileState {
  readonly sizeBytes: number;
  readonly modifiedMs: number;
}

interface Fingerprint {
  readonly states: readonly (FileState | null)[];
  /** SHA-256 of both. */
  readonly digest: string;
}

const chunkBytes = 1024 * 1024;

/** No program writes to the file, and lets this one know, in so short a pause between two writes, in milliseconds. */
const instantMs = 0.01;

/** How long writes without a pause may go on before the file is checked, in milliseconds. */
const uncheckedMs = 10;

/**
 * A file that cannot hold its database (see `FileRegistry`), whose content was therefore copied into the data directory. Programs that still
 * write to it would write to an old copy, so that must not stay unnoticed.
 */
export class AdoptedFile {
  readonly #files: readonly string[];
  readonly #record: string;
  readonly #clock: Clock;
  #known: Fingerprint | undefined;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  #wroteAtMs = Number.NEGATIVE_INFINITY;

  /** @param directory the data directory */
  constructor(file: string, directory: string, clock: Clock) {
    this.#files = [file, `${file}-wal`];
    this.#record = path.join(directory, 'adopted.json');
    this.#clock = clock;
  }

  get isNoted(): boolean {
    return files.existsSync(this.#record);
  }

  /** Notes the present content as adopted. Creates the file if it does not exist, since programs look for it. */
  note(): void {
    const [file = ''] = this.#files;
    if (!files.existsSync(file)) {
      files.openSync(file, 'create').closeSync();
    }
    this.#store({ states: this.#states(), digest: this.#digest() });
  }

  #store(fingerprint: Fingerprint): void {
    files.writeFileAtomicSync(this.#record, Buffer.from(JSON.stringify(fingerprint)));
    this.#known = fingerprint;
  }

  /** Call this before each write. @throws QuorateError DIVERGED if another program has written to the file since it was adopted */
  beforeWrite(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#wroteAtMs > instantMs || nowMs - this.#checkedAtMs > uncheckedMs) {
      this.#check();
      this.#checkedAtMs = nowMs;
    }
  }

  afterWrite(): void {
    this.#wroteAtMs = this.#clock.monotonicMs();
  }

  /** A file that was deleted is created again; the content is not in it any more. */
  #check(): void {
    this.#known ??= this.#read();
    const states = this.#states();
    if (this.#isKnown(states)) {
      return;
    }
    // Another process may have noted it.
    this.#known = this.#read();
    if (this.#isKnown(states)) {
      return;
    }
    if (states[0] === null) {
      return this.note();
    }
    const digest = this.#digest();
    if (digest !== this.#known.digest) {
      const [file] = this.#files;
      throw new QuorateError(
        'DIVERGED',
        `another program has written to ${file}, whose content Quorate had taken over`,
        {
          hint: `To keep the content of Quorate, delete ${file}. To take over the file again instead, delete the folder ${file}-quorate.`,
        },
      );
    }
    this.#store({ states, digest });
  }

  #read(): Fingerprint {
    return JSON.parse(decodeText(files.readFileSync(this.#record))) as Fingerprint;
  }

  #isKnown(states: readonly (FileState | null)[]): boolean {
    return states.every((state, index) => {
      const known = this.#known?.states[index];
      return state?.sizeBytes === known?.sizeBytes && state?.modifiedMs === known?.modifiedMs;
    });
  }

  /** An empty WAL counts as none: SQLite creates it for readers, too. */
  #states(): (FileState | null)[] {
    return this.#files.map((file) => {
      const state = fileState(file);
      return state === undefined || (file.endsWith('-wal') && state.sizeBytes === 0) ? null : state;
    });
  }

  #digest(): string {
    const hash = createHash('sha256');
    const chunk = Buffer.alloc(chunkBytes);
    for (const [index, state] of this.#states().entries()) {
      if (state !== null) {
        using file = files.openSync(this.#files[index] as string, 'read');
        let position = 0;
        for (let size = file.readSync(chunk, 0); size > 0; size = file.readSync(chunk, position)) {
          hash.update(chunk.subarray(0, size));
          position += size;
        }
      }
    }
    return hash.digest('hex');
  }
}
