import {
  type CheckpointMode,
  type CheckpointResult,
  checkpointAnswerSql,
  checkpointModeOf,
  type PragmaCall,
  quoteString,
  sqlError,
} from '../../sqlite/interface.ts';
import type { ExclusiveLock } from './exclusive-lock.ts';
import type { JournalMode } from './journal-mode.ts';

/** SQLite takes the first mode whose name begins with the argument. */
const journalModes = ['delete', 'persist', 'off', 'truncate', 'memory', 'wal'];

/** https://www.sqlite.org/rescode.html#locked */
const lockedCode = 6;

/** The pragmas that `FilePragmas` answers, and those for which the writer's connection has settings of its own. */
const names: ReadonlySet<string> = new Set([
  'database_list',
  'journal_mode',
  'locking_mode',
  'synchronous',
  'wal_autocheckpoint',
  'wal_checkpoint',
]);

/** How far the transaction of a connection has got. `locked` means that it has the write lock, but has not written. */
export type TransactionStage = 'none' | 'begun' | 'locked' | 'written';

interface FilePragmasOptions {
  readonly file: string;
  readonly isReadOnly: boolean;
  readonly journalMode: () => JournalMode;
  readonly checkpoint: (mode: CheckpointMode) => CheckpointResult;
  readonly lock: ExclusiveLock;
}

/** Answers one connection's pragmas about its file as SQLite would, had Quorate not put the file in WAL mode. */
export class FilePragmas {
  readonly #options: FilePragmasOptions;
  /** Unlike WAL mode, the other modes end with the connection. */
  readonly #rollbackModes = { main: 'delete', temp: 'delete' };

  constructor(options: FilePragmasOptions) {
    this.#options = options;
  }

  /** Whether a pragma is about the file. It then never runs on the writer. */
  static includes({ name }: PragmaCall): boolean {
    return names.has(name);
  }

  /** Gives a pragma its effect. Returns the SQL that gives its result, if that is not its own. @throws QuorateError as SQLite does */
  run(pragma: PragmaCall, stage: TransactionStage): string | undefined {
    switch (pragma.name) {
      case 'journal_mode':
        return `SELECT '${this.#runJournalMode(pragma, stage)}' AS journal_mode`;
      case 'wal_checkpoint':
        return this.#runCheckpoint(pragma, stage);
      case 'locking_mode':
        return `SELECT '${this.#runLockingMode(pragma)}' AS locking_mode`;
      case 'database_list':
        return `SELECT 0 AS seq, 'main' AS name, ${quoteString(this.#options.file)} AS file`;
      default:
        return undefined;
    }
  }

  /** Returns the mode afterwards: https://www.sqlite.org/pragma.html#pragma_journal_mode */
  #runJournalMode({ schema, argument }: PragmaCall, stage: TransactionStage): string {
    const { journalMode, isReadOnly, checkpoint } = this.#options;
    const target = schema === 'temp' ? 'temp' : 'main';
    const current = target === 'main' && journalMode().refresh() ? 'wal' : this.#rollbackModes[target];
    const wanted = journalModes.find((mode) => argument !== null && mode.startsWith(argument.toLowerCase()));
    // Both drivers open defensive connections, which ignore `off`.
    if (wanted === undefined || wanted === 'off' || stage === 'written') {
      return current;
    }
    const isWal = wanted === 'wal';
    if (isWal !== (current === 'wal')) {
      if (isReadOnly || target === 'temp') {
        return current;
      }
      this.#changeWalMode({ isWal }, stage);
    }
    if (!isWal) {
      this.#rollbackModes[target] = wanted;
      if (stage === 'none' && !isReadOnly) {
        checkpoint('passive');
      }
    }
    return wanted;
  }

  #changeWalMode({ isWal }: { readonly isWal: boolean }, stage: TransactionStage): void {
    if (stage !== 'none') {
      throw sqlError(`cannot change ${isWal ? 'into' : 'out of'} wal mode from within a transaction`);
    }
    this.#options.journalMode().choose({ isWal });
  }

  /** No other connection can use the temp schema, so its mode never changes. */
  #runLockingMode({ schema, argument }: PragmaCall): string {
    if (schema === 'temp') {
      return 'exclusive';
    }
    const { lock } = this.#options;
    if (argument !== null) {
      lock.choose(argument.toLowerCase());
    }
    return lock.mode;
  }

  #runCheckpoint(pragma: PragmaCall, stage: TransactionStage): string | undefined {
    if (pragma.schema === 'temp') {
      return undefined;
    }
    const { journalMode, checkpoint } = this.#options;
    if (stage === 'locked' || stage === 'written') {
      throw sqlError('database table is locked', lockedCode);
    }
    const result = checkpoint(checkpointModeOf(pragma));
    return checkpointAnswerSql(journalMode().refresh() ? result : { ...result, walPages: -1, checkpointedPages: -1 });
  }
}
