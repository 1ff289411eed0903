import { QuorateError } from '../errors/interface.ts';
import { classifyStatement, firstKeyword, isPragmaValueOn, pragmaOf } from '../sql-text/interface.ts';

/**
 * Checks a script that runs as one transaction without saying so. Outside a transaction, SQLite would apply `PRAGMA foreign_keys`
 * between its statements; inside one, the pragma has no effect, and `DROP TABLE` would delete rows that the script wants to keep.
 */
export class ForeignKeysPragmaChecker {
  #enforcesForeignKeys = true;
  #hasSeenStatement = false;
  /** Whether a pragma after the first statement has asked for another value than the one in effect. */
  #hasIneffectivePragma = false;

  /** Checks the next statement. @throws QuorateError INVALID_ARGUMENT when it relies on a pragma without effect */
  check(sql: string): void {
    const pragma = pragmaOf(sql);
    if (pragma === undefined) {
      this.#hasSeenStatement = true;
      if (this.#hasIneffectivePragma && changesRows(sql)) {
        throw new QuorateError(
          'INVALID_ARGUMENT',
          'PRAGMA foreign_keys has no effect in the middle of a script, but a later statement relies on it',
          {
            hint: 'Move the pragma to the start of the script, or run each statement separately: quorate shell DATABASE < FILE',
          },
        );
      }
    } else if (pragma.name === 'foreign_keys' && pragma.argument !== null) {
      const enforces = isPragmaValueOn(pragma.argument);
      this.#hasIneffectivePragma = this.#hasSeenStatement && enforces !== this.#enforcesForeignKeys;
      this.#enforcesForeignKeys = this.#hasSeenStatement ? this.#enforcesForeignKeys : enforces;
    }
  }
}

function changesRows(sql: string): boolean {
  return classifyStatement(sql) === 'write' || firstKeyword(sql) === 'DROP';
}
