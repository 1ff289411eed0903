import { QuorateError } from '../../errors/interface.ts';
import {
  type ConnectionSettings,
  isClientScopedPragma,
  isPragmaValueOn,
  type PragmaCall,
} from '../../sqlite/interface.ts';

/** The pragmas that belong to one connection of the program. Its reads and writes run on SQLite connections that know none of them. */
export class ConnectionPragmas {
  /** Those that each transaction takes to the writer. */
  readonly ofTransactions: ConnectionSettings;
  /** `busy_timeout`: how long a write waits for the lock, in milliseconds. */
  timeoutMs: number;
  readonly #isReadOnly: boolean;
  #isQueryOnly = false;

  constructor(ofTransactions: ConnectionSettings, options: { readonly timeoutMs: number; readonly readonly: boolean }) {
    this.ofTransactions = ofTransactions;
    this.timeoutMs = options.timeoutMs;
    this.#isReadOnly = options.readonly;
  }

  static includes(pragma: PragmaCall): boolean {
    return isClientScopedPragma(pragma) || pragma.name === 'query_only' || pragma.name === 'busy_timeout';
  }

  /** @throws QuorateError READ_ONLY_QUERY */
  requireWritable(): void {
    if (this.#isReadOnly || this.#isQueryOnly) {
      throw new QuorateError('READ_ONLY_QUERY', 'attempt to write a readonly database', {
        details: { sqliteErrorNumber: 8 },
      });
    }
  }

  /** Stores the argument of a pragma, if it has one. */
  set(pragma: PragmaCall, state: { readonly inTransaction: boolean }): void {
    const { name, argument } = pragma;
    if (argument === null) {
      return;
    }
    if (name === 'query_only') {
      this.#isQueryOnly = isPragmaValueOn(argument);
    } else if (name === 'busy_timeout') {
      this.timeoutMs = millisecondsOf(argument);
    } else {
      // `defer_foreign_keys` lasts until the end of the transaction, also of one that has not reached the writer yet.
      this.ofTransactions.set(pragma, { inTransaction: state.inTransaction && name === 'foreign_keys' });
    }
  }

  get trustsSchema(): boolean {
    return this.ofTransactions.trustsSchema;
  }

  valueOf(name: string): bigint {
    if (name === 'query_only') {
      return BigInt(this.#isQueryOnly);
    }
    return name === 'busy_timeout' ? BigInt(this.timeoutMs) : this.ofTransactions.valueOf(name);
  }
}

/** SQLite takes anything but a positive integer of 32 bits for 0. */
function millisecondsOf(argument: string): number {
  const value = Number.parseInt(argument, 10);
  return value > 0 && value < 2 ** 31 ? value : 0;
}
