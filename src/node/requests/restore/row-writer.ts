/** Copies rows back from a restored copy: runs the SQL that a comparison with that copy generates on the live database. */
import type { InteractiveTransaction, Position } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Receiver } from '../../../grpc-client/interface.ts';
import type { CompareRowsResponse, RowWrite, TriggerPause } from '../../../proto/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';

export interface RowWriterOptions {
  /** Begins a transaction on the live database, with deferred foreign keys. */
  readonly begin: () => Promise<InteractiveTransaction>;
  readonly clock: Clock;
  /** Sees each response of the comparison before its SQL runs. */
  readonly onResponse?: (response: CompareRowsResponse) => void;
  /** Characters of SQL after which another transaction begins. Default: 64 Mi, half of the default limit of a transaction. */
  readonly maxSqlLength?: number | undefined;
}

const defaultMaxSqlLength = 64 * 1024 * 1024;

/** Time after which another transaction begins, in milliseconds: a third of the default limit. */
const maxTransactionMs = 20_000;

/**
 * Copies rows back to a live database, in one transaction, or in several if there are many rows.
 * @param compare calls `compareRows` with `writes`
 * @returns the last transaction; undefined if there was nothing to write
 * @throws QuorateError CONSTRAINT_VIOLATION if a row has changed since the comparison, or a constraint fails; and the errors of both
 */
export async function copyRowsBack(
  compare: (receive: Receiver<CompareRowsResponse>) => Promise<void>,
  options: RowWriterOptions,
): Promise<Position | undefined> {
  const writer = new RowWriter(options);
  try {
    await compare((response) => {
      options.onResponse?.(response);
      return writer.receive(response);
    });
    await writer.commit();
    return writer.position;
  } catch (error) {
    await writer.rollback();
    throw withResumeHint(asQuorateError(error), writer.committedCount);
  }
}

/** Runs the SQL that a comparison generates, and splits it into transactions that stay within the limits of size and time. */
class RowWriter {
  readonly #options: RowWriterOptions;
  /** The statements that disable triggers at the start of each transaction, and enable them again at its end. */
  #triggers: TriggerPause = { before: [], after: [] };
  #transaction: InteractiveTransaction | undefined;
  #sqlLength = 0;
  #deadlineMs = 0;
  /** Number of committed transactions. */
  committedCount = 0;
  position: Position | undefined;

  constructor(options: RowWriterOptions) {
    this.#options = options;
  }

  async receive({ message }: CompareRowsResponse): Promise<void> {
    if (message?.$case === 'triggers') {
      this.#triggers = message.value;
    } else if (message?.$case === 'write') {
      await this.#write(message.value);
    }
  }

  async #write({ sql, rows, unfinished }: RowWrite): Promise<void> {
    const { clock, maxSqlLength = defaultMaxSqlLength } = this.#options;
    const transaction = this.#transaction ?? (await this.#begin());
    const { changes } = await transaction.run({ sql });
    if (rows !== undefined && Number(changes) !== rows) {
      throw new QuorateError('CONSTRAINT_VIOLATION', 'a row has changed since the comparison', {
        hint: 'Run the command again, to compare the current rows.',
      });
    }
    this.#sqlLength += sql.length;
    // An unfinished statement leaves temporary values, so the transaction must not end after it.
    if (!unfinished && (this.#sqlLength >= maxSqlLength || clock.monotonicMs() >= this.#deadlineMs)) {
      await this.commit();
    }
  }

  async #begin(): Promise<InteractiveTransaction> {
    const transaction = await this.#options.begin();
    this.#transaction = transaction;
    this.#sqlLength = 0;
    this.#deadlineMs = this.#options.clock.monotonicMs() + maxTransactionMs;
    for (const sql of this.#triggers.before) {
      await transaction.run({ sql });
    }
    return transaction;
  }

  async commit(): Promise<void> {
    const transaction = this.#transaction;
    if (transaction !== undefined) {
      for (const sql of this.#triggers.after) {
        await transaction.run({ sql });
      }
      this.#transaction = undefined;
      this.position = await transaction.commit();
      this.committedCount += 1;
    }
  }

  async rollback(): Promise<void> {
    // The error may already have ended the transaction, in which case the rollback fails harmlessly.
    await this.#transaction?.rollback().catch(() => {});
  }
}

function withResumeHint(error: QuorateError, committedCount: number): QuorateError {
  const { code, message, cause = error, details } = error;
  const progressHint = `${committedCount} transactions with a part of the rows are committed. To continue, run the command again.`;
  const violatesForeignKey = message.includes('FOREIGN KEY');
  const reason = violatesForeignKey
    ? 'Restored rows refer to rows that are missing, too. Add their tables.'
    : error.hint;
  const hint = [committedCount === 0 ? undefined : progressHint, reason].filter((text) => text !== undefined).join(' ');
  return new QuorateError(code, message, { cause, details, hint });
}
