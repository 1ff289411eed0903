/**
 * The record in `systemdb` of the tokens that were created on request, by which they can be listed and recognized after a restart. It has
 * their claims, but no signatures. Whether a token is valid never depends on it: logins are not recorded, because they must work while
 * `systemdb` accepts no writes.
 */
import type { Row } from '../../../api/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';
import type { SqlValue } from '../../../sqlite/interface.ts';
import type { SignedClaims, TokenClaims } from './token-keys.ts';
import { connectToUsers } from './user-directory.ts';

/** Maximum number of unexpired tokens that a user who is no super-admin can create. */
export const maxOwnTokens = 10_000;

/** Maximum number of records of expired tokens that one new token removes. */
const maxPurgedTokens = 100;

interface TokenRecordsOptions {
  readonly clock: Clock;
  /** The system database; undefined while it is not open. */
  readonly database: () => Pick<Database, 'filePath'> | undefined;
  /** The system database if this node can change it. @throws QuorateError READ_ONLY_REPLICA, UNAVAILABLE */
  readonly writableDatabase: () => Pick<Database, 'writer'>;
}

/** Adds and reads the records of tokens. Requests never need them, so they are not kept in memory. */
export class TokenRecords {
  readonly #options: TokenRecordsOptions;

  constructor(options: TokenRecordsOptions) {
    this.#options = options;
  }

  /** @throws QuorateError OVERLOADED at the limit of the user's tokens; those of a write */
  async add({ claims, keyId }: SignedClaims, { isSysadmin }: { readonly isSysadmin: boolean }): Promise<void> {
    const { id, user, generation, issuedAtMs, expiresAtMs } = claims;
    const nowMs = Math.floor(this.#options.clock.nowMs());
    const purge = {
      sql: `DELETE FROM tokens WHERE id IN (SELECT id FROM tokens WHERE expires_at_ms <= ? LIMIT ${maxPurgedTokens})`,
      parameters: [nowMs],
    };
    const insert = {
      sql: `INSERT INTO tokens SELECT ?, ?, ?, ?, ?, ?, ?
        WHERE ? OR (SELECT count(*) FROM tokens WHERE user = ? AND expires_at_ms > ?) < ${maxOwnTokens}`,
      parameters: [
        id,
        user,
        generation,
        keyId,
        issuedAtMs,
        expiresAtMs,
        JSON.stringify(claims),
        Number(isSysadmin),
        user,
        nowMs,
      ],
    };
    const { results } = await this.#options.writableDatabase().writer.transact([purge, insert]);
    if (results[1]?.changes !== 1) {
      throw new QuorateError('OVERLOADED', `${user} has reached the limit of ${maxOwnTokens} unexpired tokens`, {
        hint: 'Reuse tokens or give them shorter lifetimes. A super-admin can create more.',
      });
    }
  }

  /** Whether a token with this id was created. Its record can be gone once it has expired. */
  has(id: string): boolean {
    return this.#read('SELECT 1 FROM tokens WHERE id = ?', [id]).length > 0;
  }

  /** The newest tokens that have neither expired nor been revoked. @param user undefined for all users */
  newest(user: string | undefined, limit: number): SignedClaims[] {
    const sql = `SELECT claims, key_id FROM tokens JOIN users ON name = user AND token_generation = generation
      WHERE user = coalesce(?, user) AND expires_at_ms > ? AND id NOT IN (SELECT id FROM revoked_tokens)
      ORDER BY issued_at_ms DESC LIMIT ${limit}`;
    return this.#read(sql, [user ?? null, this.#options.clock.nowMs()]).map((row) => ({
      claims: JSON.parse(String(row['claims'])) as TokenClaims,
      keyId: String(row['key_id']),
    }));
  }

  #read(sql: string, parameters: SqlValue[]): Row[] {
    const database = this.#options.database();
    if (database === undefined) {
      return [];
    }
    using connection = connectToUsers(database.filePath);
    // The table is missing until a primary has upgraded `systemdb`.
    const hasTable = connection.get("SELECT 1 FROM sqlite_schema WHERE name = 'tokens'") !== undefined;
    return hasTable ? connection.all(sql, parameters) : [];
  }
}
