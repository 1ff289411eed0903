import type { ScriptConnection } from './script-runner.ts';
import { SessionTransaction } from './session-transaction.ts';

/**
 * A connection for an atomic script that must hold no lock while its client runs, as a migration must. It collects the statements, and sends
 * them as one request at the commit. So they have no results.
 */
export class RequestConnection implements ScriptConnection<void> {
  readonly transaction = new SessionTransaction<never, void>();
  readonly #send: (statements: readonly string[]) => Promise<unknown>;
  /** Begins with the pragmas that precede the transaction, which a request applies if they come first. */
  readonly #statements: string[] = [];

  /** @param send runs statements as one transaction */
  constructor(send: (statements: readonly string[]) => Promise<unknown>) {
    this.#send = send;
  }

  async begin(): Promise<void> {
    const discard = (): void => void this.#statements.splice(0);
    await this.transaction.open(async () => ({
      run: () => {},
      commit: () => this.#send(this.#statements.splice(0)),
      rollback: async () => discard(),
      [Symbol.dispose]: discard,
    }));
  }

  async commit(): Promise<void> {
    await this.transaction.commit();
  }

  async query(sql: string): Promise<void> {
    this.#statements.push(sql);
  }
}
