import type { QuorateDatabase } from '../../api/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { ifCreated } from './if-created.ts';
import { type Message, memberOf, type Sink } from './sink.ts';

/** Maximum length of the queue. When it is full, messages are retried until there is room, so that none is lost. */
const maxLetters = 10_000;

/** A message that its receiver did not accept in time. */
export interface DeadLetter {
  readonly number: number;
  readonly consumer: string;
  /** When its delivery was given up. */
  readonly at: string;
  /** Why it was refused; empty if the process that delivers shall send it again. */
  readonly error: string;
  readonly id: string;
}

/** Messages that are sent again before the next changes. */
const maxRepeated = 100;

const schema = `CREATE TABLE IF NOT EXISTS quorate_dead_letters (
  number INTEGER PRIMARY KEY,
  consumer TEXT NOT NULL,
  at TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%SZ')),
  error TEXT NOT NULL,
  id TEXT NOT NULL UNIQUE,
  json TEXT NOT NULL
) STRICT`;

/**
 * Consumers whose receivers do not accept the next changes at the moment. Members of a multi-primary database have consumers of their own,
 * hence `database_id`. It is empty if the server that the process asked has no copy of the database.
 */
const problemsSchema = `CREATE TABLE IF NOT EXISTS quorate_delivery_problems (
  database_id BLOB NOT NULL,
  consumer TEXT NOT NULL,
  since TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%SZ')),
  error TEXT NOT NULL,
  PRIMARY KEY (database_id, consumer)
) STRICT`;

/** Messages that could not be delivered, in a table of the database that they are about. So they are replicated and backed up. */
export class DeadLetters {
  readonly #database: Pick<QuorateDatabase, 'all' | 'batch' | 'get' | 'run'>;

  constructor(database: Pick<QuorateDatabase, 'all' | 'batch' | 'get' | 'run'>) {
    this.#database = database;
  }

  /** Creates the queue if there is none. @throws QuorateError PERMISSION_DENIED without the permission to write */
  async create(): Promise<void> {
    await this.#database.batch([schema, problemsSchema]);
  }

  /** Stores why the next changes of a consumer do not arrive, until they do. */
  noteErrors(
    databaseId: Uint8Array,
    consumer: string,
    sink: Sink,
  ): Pick<Sink, 'send'> & { clearError(): Promise<void> } {
    // What an earlier process has stored is not known.
    let noted: string | undefined;
    const note = async (error: string) => {
      // Each failure is written, because an idle database reads its first consumer only after a later write.
      if (error !== '' || noted !== '') {
        await this.#note([databaseId, consumer], error);
        noted = error;
      }
    };
    const clearError = () => note('').catch(() => {});
    return {
      clearError,
      send: async (messages) => {
        try {
          await sink.send(messages);
        } catch (error) {
          await note(asQuorateError(error).message).catch(() => {});
          throw error;
        }
        await clearError();
      },
    };
  }

  async #note(key: readonly [Uint8Array, string], error: string): Promise<void> {
    if (error === '') {
      await this.#database.run('DELETE FROM quorate_delivery_problems WHERE database_id = ? AND consumer = ?', key);
    } else {
      await this.#database.run(
        `INSERT INTO quorate_delivery_problems (database_id, consumer, error) VALUES (?, ?, ?)
          ON CONFLICT DO UPDATE SET error = excluded.error`,
        [...key, error],
      );
    }
  }

  /** @throws QuorateError OVERLOADED if the queue is full */
  async add(consumer: string, messages: readonly Message[], error: string): Promise<void> {
    const found = await this.#database.get<{ count: number }>('SELECT count(*) AS count FROM quorate_dead_letters');
    if ((found?.count ?? 0) >= maxLetters) {
      throw new QuorateError('OVERLOADED', `there are ${maxLetters} dead letters, which is the limit`, {
        hint: 'Send them again or delete them: quorate dead-letters --help',
      });
    }
    const sql =
      'INSERT INTO quorate_dead_letters (consumer, error, id, json) VALUES (?, ?, ?, ?) ON CONFLICT (id) DO NOTHING';
    await this.#database.batch(messages.map(({ id, json }) => ({ sql, args: [consumer, error, id, json] })));
  }

  /** Oldest first. */
  async list(): Promise<DeadLetter[]> {
    const sql = 'SELECT number, consumer, at, error, id FROM quorate_dead_letters ORDER BY number';
    return (await ifCreated(this.#database.all<DeadLetter>(sql))) ?? [];
  }

  /**
   * Sends messages again, and deletes each that has arrived.
   * @throws QuorateError with the receiver's reason; INVALID_ARGUMENT if there is no such letter
   */
  async send(numbers: readonly number[], sink: Pick<Sink, 'send'>): Promise<void> {
    const sql = 'SELECT id, json FROM quorate_dead_letters WHERE number = ?';
    for (const number of numbers) {
      const message = await ifCreated(this.#database.get<{ id: string; json: string }>(sql, [number]));
      await sink.send([message ?? missing(number)]);
      await this.delete(number);
    }
  }

  /**
   * Asks the process that delivers to send messages again. Returns the numbers of those that have not arrived meanwhile.
   * @throws QuorateError INVALID_ARGUMENT if there is none of these letters
   */
  async request(numbers: readonly number[]): Promise<readonly number[]> {
    const sql = `UPDATE quorate_dead_letters SET error = '' WHERE number IN (SELECT value FROM json_each(?)) RETURNING number`;
    const result = await ifCreated(this.#database.run<{ number: number }>(sql, [JSON.stringify(numbers)]));
    return result?.changes ? result.rows.map(({ number }) => number) : missing(numbers[0]);
  }

  /**
   * Sends what was requested for a consumer, until a message is refused again: then the others wait for the next call.
   * @param databaseId the receiver of another member can be another one, so its messages are left to it; empty if unknown
   * @throws QuorateError if the database cannot be reached
   */
  async sendRequested(
    consumer: string,
    sink: Pick<Sink, 'send'>,
    databaseId: Uint8Array = new Uint8Array(),
  ): Promise<void> {
    const sql = "SELECT number, id FROM quorate_dead_letters WHERE consumer = ? AND error = '' ORDER BY number";
    const requested = await this.#database.all<{ number: number; id: string }>(sql, [consumer]);
    const own = Buffer.from(databaseId).toString('hex');
    const isOwn = (member = own) => own === '' || member === own;
    for (const { number } of requested.filter(({ id }) => isOwn(memberOf(consumer, id))).slice(0, maxRepeated)) {
      try {
        await this.send([number], sink);
      } catch (error) {
        const { message } = asQuorateError(error);
        await this.#database.run('UPDATE quorate_dead_letters SET error = ? WHERE number = ?', [message, number]);
        return;
      }
    }
  }

  /** @throws QuorateError INVALID_ARGUMENT if there is no such letter */
  async delete(number: number): Promise<void> {
    const result = await ifCreated(this.#database.run('DELETE FROM quorate_dead_letters WHERE number = ?', [number]));
    if (!result?.changes) {
      missing(number);
    }
  }
}

function missing(number: number | undefined): never {
  throw new QuorateError('INVALID_ARGUMENT', `there is no dead letter ${number}`, {
    hint: 'List them with: quorate dead-letters list DATABASE',
  });
}
