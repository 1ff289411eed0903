import { asQuorateError } from '../../errors/interface.ts';
import type { TransactionLog } from '../../log/interface.ts';
import { ReplicaConnection, removeWal, type WritingConnection } from '../../sqlite/interface.ts';
import { type CloseOutcome, FileGuard } from '../application-file/file-guard.ts';
import { innerFilePath, linkedFile } from '../application-file/file-link.ts';
import { ProvisionalMark } from '../output-gate/provisional-mark.ts';
import { PrimaryRole } from '../primary/primary-role.ts';
import type { WalCheckpoints } from './wal-checkpoints.ts';
import type { RoleSettings } from './writer-messages.ts';
import type { WriterRole, WriterServices } from './writer-role.ts';

interface WriterFileOptions {
  readonly services: Pick<WriterServices, 'runtime' | 'start' | 'positions'>;
  readonly contentDirectory: string;
  readonly checkpoints: WalCheckpoints;
  readonly log: () => TransactionLog | undefined;
}

/** The SQLite file of a writer. If it is an application file, this leaves it in a state in which other programs can use it. */
export class WriterFile {
  readonly path: string;
  /** Present for an application file. */
  readonly guard: FileGuard | undefined;
  readonly provisionalMark: ProvisionalMark;
  readonly #options: WriterFileOptions;

  constructor(options: WriterFileOptions) {
    const { contentDirectory, services, log } = options;
    const file = linkedFile(contentDirectory);
    this.#options = options;
    this.path = file ?? innerFilePath(contentDirectory);
    this.provisionalMark = new ProvisionalMark(services.runtime.files, contentDirectory, services.positions);
    this.guard =
      file === undefined ? undefined : new FileGuard({ file, contentDirectory, positions: services.positions, log });
  }

  /** Call this before a role opens the file. @throws QuorateError FILE_CHANGED */
  open(settings: RoleSettings): void {
    const { role: firstSettings, segments } = this.#options.services.start;
    const hasMoved = segments !== undefined && settings === firstSettings;
    if (this.guard === undefined || this.guard.isReleased) {
      return;
    }
    if (hasMoved && settings.role === 'primary') {
      this.guard.resume();
    } else {
      this.guard.open();
    }
  }

  /** See `FileControl.release`. */
  release(role: WriterRole | undefined, options: { readonly isFinal: boolean }): CloseOutcome {
    const outcome = this.#recordClose(role?.idleConnection);
    const closes =
      (outcome === 'clean' || outcome === 'changed') && role instanceof PrimaryRole && role.mayCloseConnection;
    if (closes) {
      if (outcome === 'clean') {
        // As the last one, the writing connection then deletes the WAL, which saves opening another.
        this.guard?.close();
      }
      role.closeConnection();
    }
    if (outcome === 'clean') {
      removeWal(this.path);
    }
    if (closes || this.guard?.isReleased) {
      this.guard?.release(options);
    }
    return outcome;
  }

  #recordClose(connection: WritingConnection | undefined): CloseOutcome {
    const { checkpoints } = this.#options;
    return (connection && this.guard?.recordClose(connection, () => checkpoints.checkpoint())) ?? 'busy';
  }

  /** Closes a role for good. If the close cannot be recorded, the next start treats it as a crash. */
  close(role: WriterRole | undefined): void {
    this.#logErrors(() => {
      const connection = this.guard && role?.idleConnection;
      if (connection instanceof ReplicaConnection) {
        connection.restoreTriggersBeforeClose();
      }
      if (this.#recordClose(connection) === 'clean') {
        removeWal(this.path);
      }
    });
    if (role !== undefined) {
      this.provisionalMark.removeIfCommitted();
    }
    role?.close();
    this.#logErrors(() => this.guard?.release({ isFinal: true }));
  }

  /** Closes the role of a fenced or crashed writer. Another thread may already be writing the file. */
  abandon(role: WriterRole | undefined): void {
    role?.close();
    this.guard?.close();
  }

  #logErrors(action: () => void): void {
    const { runtime, start } = this.#options.services;
    try {
      action();
    } catch (error) {
      const fields = { database: start.name, error: asQuorateError(error).message };
      runtime.logger.warn(fields, 'cannot record that the file was closed');
    }
  }
}
