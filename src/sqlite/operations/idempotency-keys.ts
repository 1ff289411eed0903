/**
 * Idempotency keys: their table, and their encoding in a log record. A key is stored and logged with its transaction, so a write that is
 * sent again takes effect once, even after a failover (invariant I9).
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { ByteReader } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { idempotencyKeyTable } from '../tables/internal-schema.ts';
import { payloadOf } from './row-changes.ts';

/** How long a key is kept, in milliseconds, by the clock of the primary that recorded it. */
export const idempotencyWindowMs = 24 * 60 * 60 * 1000;

/** Maximum length of a key, in characters. */
export const maxKeyLength = 200;

/** Number of new keys after which expired ones are deleted. */
const keysPerPrune = 1000;

/** Maximum number of keys that are deleted then. A day after a burst of writes, millions can expire together. */
const maxPrunedKeys = 4 * keysPerPrune;

const payloadLimitBytes = 16 * 1024;

/** Maximum size of results that are logged with a key, in bytes. */
const maxOutcomeBytes = 8 * 1024;

/** Separates a key from the name of its owner in the stored key. */
const ownerSeparator = '\0';

/** The highest code point: the upper bound of the range that contains a key with any owner. */
const lastCharacter = '\u{10ffff}';

/** A transaction with a client's idempotency key: however often it is sent, it takes effect once. */
export interface KeyedTransaction {
  /** From `keyWithOwner`, or the key alone if its owner is unknown. */
  readonly key: string;
  readonly txId: number;
  readonly term: number;
  /** Milliseconds since 1970. */
  readonly timeMs: number;
  /** The results of its statements, for a client that may not get the answer. Only in the log, and only if they are small. */
  readonly outcome?: Uint8Array | undefined;
}

/**
 * The keys of the last day, in a table that is replicated through the log, so that a promoted replica knows them, too.
 *
 * Each user has their own keys. Nodes of version 0.1.0 do not send or store owners, so a key without one matches those of all
 * users.
 */
export class IdempotencyKeys {
  readonly #find: StatementSync;
  readonly #insert: StatementSync;
  readonly #prune: StatementSync;
  readonly #remove: StatementSync;
  /** The first key prunes, too: a database may get few writes each time that it is open. */
  #insertsUntilPrune = 1;

  constructor(db: DatabaseSync) {
    const select = `SELECT tx_id, term, at_ms FROM main.${idempotencyKeyTable} WHERE at_ms >= ?1 AND key`;
    this.#find = db.prepare(`${select} = ?2 UNION ALL ${select} BETWEEN ?3 AND ?4 LIMIT 1`);
    this.#insert = db.prepare(
      `INSERT OR REPLACE INTO main.${idempotencyKeyTable} (key, tx_id, term, at_ms) VALUES (?, ?, ?, ?)`,
    );
    this.#remove = db.prepare(`DELETE FROM main.${idempotencyKeyTable} WHERE key = ?`);
    const expired = `SELECT key FROM main.${idempotencyKeyTable} WHERE at_ms < ? LIMIT ${maxPrunedKeys}`;
    this.#prune = db.prepare(`DELETE FROM main.${idempotencyKeyTable} WHERE key IN (${expired})`);
  }

  /** The transaction that used the key within the window before `nowMs`. */
  find(key: string, nowMs: number): KeyedTransaction | undefined {
    const [clientKey, owner] = splitKeyAndOwner(key);
    const [from, to] =
      owner === undefined ? [clientKey + ownerSeparator, clientKey + ownerSeparator + lastCharacter] : [key, key];
    const row = this.#find.get(nowMs - idempotencyWindowMs, clientKey, from, to);
    return row && { key, txId: Number(row.tx_id), term: Number(row.term), timeMs: Number(row.at_ms) };
  }

  /** Stores a key inside its transaction. */
  add({ key, txId, term, timeMs }: KeyedTransaction): void {
    this.#insert.run(key, txId, term, timeMs);
    this.#insertsUntilPrune -= 1;
    if (this.#insertsUntilPrune === 0) {
      this.#insertsUntilPrune = keysPerPrune;
      this.#prune.run(timeMs - idempotencyWindowMs);
    }
  }

  /** Removes the key of a transaction that is undone. */
  remove(key: string): void {
    this.#remove.run(key);
  }
}

/** Binds a client's key, if there is one, to its user. @throws QuorateError INVALID_ARGUMENT */
export function keyWithOwner(key: string | undefined, owner: string | undefined): string | undefined {
  if (key === undefined || owner === undefined) {
    return key;
  }
  if (key.includes(ownerSeparator)) {
    throw new QuorateError('INVALID_ARGUMENT', 'an idempotency key must not contain the character U+0000', {
      hint: 'Use a UUID.',
    });
  }
  return key + ownerSeparator + owner;
}

/** The client's key, and its owner if it is known. */
export function splitKeyAndOwner(key: string): readonly [key: string, owner?: string] {
  const at = key.indexOf(ownerSeparator);
  return at < 0 ? [key] : [key.slice(0, at), key.slice(at + 1)];
}

/** @throws QuorateError INVALID_ARGUMENT */
export function validateIdempotencyKey(key: string): void {
  const { length } = splitKeyAndOwner(key)[0];
  if (length === 0 || length > maxKeyLength) {
    throw new QuorateError('INVALID_ARGUMENT', `an idempotency key must have 1 to ${maxKeyLength} characters`, {
      hint: 'Use a UUID.',
    });
  }
}

export function encodeKeyedTransaction({ key, txId, term, timeMs, outcome }: KeyedTransaction): Uint8Array {
  const writer = new ByteWriter(payloadLimitBytes);
  const [clientKey, owner] = splitKeyAndOwner(key);
  writer.name(clientKey);
  writer.varint(txId);
  writer.varint(term);
  writer.varint(timeMs);
  if (owner !== undefined) {
    writer.name(owner);
    if (outcome !== undefined && outcome.length <= maxOutcomeBytes) {
      writer.sizedBytes(outcome);
    }
  }
  return writer.bytes.subarray(0, writer.length);
}

export function decodeKeyedTransaction(reader: ByteReader): KeyedTransaction {
  const keyed = { key: reader.name(), txId: reader.varint(), term: reader.varint(), timeMs: reader.varint() };
  if (reader.isAtEnd) {
    return keyed;
  }
  const withOwner = { ...keyed, key: keyed.key + ownerSeparator + reader.name() };
  return reader.isAtEnd ? withOwner : { ...withOwner, outcome: reader.sizedView() };
}

/** The results that were logged with the idempotency key of a transaction. */
export function readLoggedResults(operations: Uint8Array): Uint8Array | undefined {
  const payload = payloadOf(operations, operationKinds.key);
  return payload && decodeKeyedTransaction(new ByteReader(payload)).outcome;
}
