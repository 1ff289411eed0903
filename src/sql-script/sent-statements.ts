/** Statements without an answer. A server accepts up to 100 for each transaction. */
const maxSent = 64;

interface SentStatement<Label> {
  readonly answer: Promise<unknown>;
  readonly label: Label | undefined;
}

/**
 * The statements of a transaction that were sent without waiting for the answers to those before them. Over a slow line, a dump would
 * otherwise take one round trip for each row.
 */
export class SentStatements<Label = never> {
  readonly #sent: SentStatement<Label>[] = [];
  /** The label of the statement whose error was thrown. */
  failed: Label | undefined;

  get isSettled(): boolean {
    return this.#sent.length === 0;
  }

  /**
   * Runs a statement. If it may be sent ahead, this waits only while too many answers are missing.
   * @param run sends the statement before it waits for anything
   * @throws QuorateError the error of this statement or of an earlier one
   */
  async run(isAhead: boolean, run: () => Promise<unknown>, label?: Label): Promise<void> {
    if (!isAhead) {
      await this.settle();
    }
    const answer = run();
    // An error is thrown when it is the turn of its statement.
    answer.catch(() => {});
    this.#sent.push({ answer, label });
    await this.settle(isAhead ? maxSent : 0);
  }

  /** Waits until only this many answers are missing. @throws QuorateError the first error of a statement */
  async settle(missing = 0): Promise<void> {
    while (this.#sent.length > missing) {
      const { answer, label } = this.#sent.shift() as SentStatement<Label>;
      this.failed = label;
      await answer;
      this.failed = undefined;
    }
  }
}
