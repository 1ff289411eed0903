import process from 'node:process';
import { contentPath, OutputGate, SharedPositions } from '../../database/interface.ts';
import { type Clock, warn, warnOnce } from '../../runtime/interface.ts';
import {
  type CheckpointMode,
  type CheckpointResult,
  ConnectionSettings,
  type Dialect,
} from '../../sqlite/interface.ts';
import type { BlockingNode } from '../blocking-host.ts';
import { AdoptedFile } from '../files/adopted-file.ts';
import type { FileRequest, OpenedFile } from '../host-messages.ts';
import type { Liveness } from '../liveness.ts';
import { ConnectionPragmas } from './connection-pragmas.ts';
import type { Engine } from './engine.ts';
import { ExclusiveLock } from './exclusive-lock.ts';
import { FilePragmas } from './file-pragmas.ts';
import { JournalMode } from './journal-mode.ts';
import { OwnWriter, type ProgramWriters } from './own-writer.ts';
import { type GatedFile, processGate, unacknowledgedWritesError } from './process-gate.ts';
import { type EngineAttachment, ReplicatedEngine } from './replicated-engine.ts';

interface OpenFileOptions {
  readonly node: BlockingNode;
  readonly request: FileRequest;
  readonly opened: OpenedFile;
  readonly writers: ProgramWriters;
  readonly clock: Clock;
  readonly liveness: Liveness;
  /** Waits until a replica whose file was set aside has its content again. @throws QuorateError UNAVAILABLE */
  readonly awaitContent: (formerTxId: number) => void;
  readonly afterWrite: () => void;
  /** Called when the last connection was closed. */
  readonly onClosed: () => void;
}

const busyCheckpoint: CheckpointResult = { complete: false, walPages: -1, checkpointedPages: -1 };

/** An application file with the connections of this thread to it. */
export class OpenFile {
  readonly #options: OpenFileOptions;
  readonly #engines = new Set<ReplicatedEngine>();
  /** Present if the database is not in the file. */
  readonly #adopted: AdoptedFile | undefined;
  readonly #counted = processGate().countDatabase();
  #ownWriter: OwnWriter | undefined;
  /** Unless a program has chosen WAL mode, it may read or copy the file after each commit. */
  #journalMode: JournalMode | undefined;
  #hasWritten = false;
  /** The positions of the newest attachment. */
  #positions: SharedPositions | undefined;
  /** Present with the output gate. Attachments share their positions until the database is closed. */
  #gated: (GatedFile & { readonly positions: SharedPositions }) | undefined;

  constructor(options: OpenFileOptions) {
    const { opened, request, node, clock } = options;
    this.#options = options;
    this.#adopted = opened.isInPlace ? undefined : new AdoptedFile(request.file, node.directory, clock);
  }

  /** Whether a write of this thread is running, and has called a function of the program. */
  get isInStatement(): boolean {
    return this.#ownWriter?.isBusy === true;
  }

  connect(options: { readonly readonly: boolean; readonly timeoutMs: number } & Dialect): Engine {
    const { node, opened } = this.#options;
    const { name } = opened;
    const pragmas = new ConnectionPragmas(new ConnectionSettings((message) => process.emitWarning(message)), options);
    const lock = new ExclusiveLock();
    try {
      const engine: ReplicatedEngine = new ReplicatedEngine({
        pragmas,
        dialect: { doubleQuotedStrings: options.doubleQuotedStrings },
        attach: () => {
          const attachment = this.#attach();
          lock.locate(attachment.directory);
          return attachment;
        },
        beforeWrite: () => {
          lock.beforeWrite(pragmas.timeoutMs);
          this.#adopted?.beforeWrite();
        },
        beforeCommit: () => processGate().awaitEarlierWrites({ except: this.#options.request.file }),
        afterWrite: () => this.#afterWrite(),
        onFileChanged: () => this.#takeOver(),
        filePragmas: new FilePragmas({
          file: this.#options.request.file,
          isReadOnly: options.readonly,
          journalMode: () => this.#journalMode as JournalMode,
          checkpoint: (mode) => this.#checkpoint(mode),
          lock,
        }),
        exportTo: async (target) => void (await node.requestAsync('export', { name, path: target })),
        exportNow: (target) => void node.request('export', { name, path: target }),
        health: () => node.request('health', undefined),
        onClose: () => {
          lock.release();
          this.#engines.delete(engine);
          this.#closeIfUnused();
        },
      });
      this.#engines.add(engine);
      return engine;
    } finally {
      this.#closeIfUnused();
    }
  }

  #attach(): EngineAttachment {
    const { node, opened, writers, clock } = this.#options;
    const { name } = opened;
    if (this.#positions?.get('replaced') === 1) {
      this.#options.awaitContent(this.#positions.get('applied'));
    }
    const attachment = node.request('attach', { name, signals: writers.signals, isMovable: true });
    const { directory, isGated = false } = attachment;
    const positions = new SharedPositions(attachment.positions);
    this.#positions = positions;
    const contentDirectory = contentPath(directory, positions.get('content'));
    this.#journalMode ??= new JournalMode(contentDirectory);
    this.#journalMode.follow(contentDirectory);
    this.#ownWriter ??= new OwnWriter({ node, name, directory, writers, clock });
    const gate = this.#gateOf(positions);
    if (isGated && this.#gated?.positions.get('isClosed') !== 0) {
      this.#holdOutputFor(gate, positions);
    }
    const channel = writers.channelOn(attachment.port);
    return {
      directory,
      positions,
      beforeOpen: () => (isGated && processGate().holdsOutput ? undefined : gate.passSync(() => {})),
      hasCurrentPositions: attachment.isJoined !== true,
      writing: { channel, ownWriter: this.#ownWriter, positions, clock, isGated },
      // The node of another process learns of it from the end of the channel, which must arrive before a close.
      detach: () => (attachment.isJoined ? node.request('detach', { name }) : node.notify('detach', { name })),
    };
  }

  #gateOf(positions: SharedPositions): OutputGate {
    const { clock, liveness, writers } = this.#options;
    return new OutputGate({
      positions,
      clock,
      awaitChange: (txId, limitMs) => liveness.during(positions.awaitCommitAfter(txId, limitMs)),
      whileBlocked: () => writers.runPendingWork(),
    });
  }

  #holdOutputFor(gate: OutputGate, positions: SharedPositions): void {
    this.#leaveGate();
    // What an earlier process has left may be undone, which would end this process if it had seen any of it.
    const inherited = gate.ticketSince(gate.undoCount);
    if (inherited !== undefined) {
      gate.waitSync(inherited);
    }
    this.#gated = { file: this.#options.request.file, gate, positions, undoCount: gate.undoCount };
    processGate().add(this.#gated);
  }

  /** Blocks until the writes that the program has seen are acknowledged. Returns false after the time limit. */
  #leaveGate(): boolean {
    return this.#gated === undefined || processGate().remove(this.#gated);
  }

  #afterWrite(): void {
    this.#hasWritten = true;
    this.#adopted?.afterWrite();
    if (!this.#journalMode?.isWal && this.#adopted === undefined) {
      this.#checkpoint('passive');
    }
    this.#options.afterWrite();
  }

  #checkpoint(mode: CheckpointMode): CheckpointResult {
    const { node, opened } = this.#options;
    for (const engine of this.#engines) {
      engine.endSharedSnapshot();
    }
    try {
      return (!this.isInStatement && node.request('checkpointFile', { name: opened.name, mode })) || busyCheckpoint;
    } catch {
      // The program must not take a committed write for a failed one.
      return busyCheckpoint;
    }
  }

  /** After another program has written to the open file, lets the next write succeed if that is safe. */
  #takeOver(): void {
    const { node, request } = this.#options;
    const { warnings } = node.request('openFile', {
      ...request,
      isKnownChanged: true,
      hasClosedReaders: this.closeReaders(),
    });
    for (const warning of warnings) {
      warn(warning);
    }
  }

  /** Closes the SQLite connections that no transaction or iteration needs. The next read opens them again. Returns whether all are closed. */
  closeReaders(): boolean {
    return [...this.#engines].filter((engine) => !engine.closeIdleReader()).length === 0;
  }

  /** Call this when the program will run no further statement. */
  rollBack(): void {
    for (const engine of this.#engines) {
      if (engine.inTransaction) {
        engine.control({ action: 'rollback' }, 'ROLLBACK');
      }
    }
  }

  #closeIfUnused(): void {
    const { node, opened, onClosed } = this.#options;
    if (this.#engines.size === 0) {
      const isAcknowledged = this.#leaveGate();
      try {
        for (const warning of node.request('closeFile', { name: opened.name, hasWritten: this.#hasWritten }) ?? []) {
          warnOnce(warning);
        }
      } finally {
        this.#counted[Symbol.dispose]();
        onClosed();
      }
      if (!isAcknowledged) {
        throw unacknowledgedWritesError(this.#options.request.file);
      }
    }
  }
}
