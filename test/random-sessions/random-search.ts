import type { RandomSource } from '../random-source.ts';

const modules = [
  'fts5(body)',
  'fts5(body)',
  "fts5(body, prefix = '2', detail = column)",
  "fts5(body, tokenize = 'trigram', columnsize = 0)",
  "fts5(body, content = '', contentless_delete = 1)",
  'fts4(body)',
  'fts3(body)',
];

const words = ['tea', 'cup', 'pot', 'green', 'ä', '1', '2'];

/** Random SQL for the full-text table `search`. */
export class RandomSearch {
  readonly #source: RandomSource;
  readonly #module: string;

  constructor(source: RandomSource) {
    this.#source = source;
    this.#module = source.pick(modules);
  }

  create(): string {
    return `CREATE VIRTUAL TABLE search USING ${this.#module}`;
  }

  /** A statement for a trigger. @param value an expression */
  add(value: string): string {
    return `INSERT INTO search (body) VALUES (${value})`;
  }

  /** A statement for a trigger. @param value an expression */
  remove(value: string): string {
    return `DELETE FROM search WHERE rowid = (SELECT min(rowid) FROM search WHERE body IS ${value} OR body IS NULL)`;
  }

  statement(): string {
    const rowid = this.#source.int(-1, 8);
    const commands = this.#module.startsWith('fts5')
      ? ['integrity-check']
      : ['integrity-check', 'automerge=2', 'merge=4,2'];
    const sql = this.#source.pick([
      this.add(this.#text()),
      this.add(this.#text()),
      `INSERT OR ${this.#source.pick(['REPLACE', 'IGNORE', 'FAIL', 'ABORT'])} INTO search (rowid, body) VALUES (${rowid}, ${this.#text()})`,
      `INSERT INTO search (rowid, body) VALUES (NULL, ${this.#text()}), (${rowid}, ${this.#text()})`,
      `UPDATE search SET body = ${this.#text()} WHERE rowid = ${rowid}`,
      `DELETE FROM search WHERE rowid ${this.#source.pick(['=', '>'])} ${rowid}`,
      `SELECT rowid, body FROM search WHERE search MATCH '${this.#source.pick(words)}' ORDER BY rowid`,
      `INSERT INTO search (search) VALUES ('${this.#source.pick(['optimize', 'rebuild', ...commands])}')`,
    ]);
    // A contentless table accepts a rowid twice. What a search finds then depends on when the segments of its index were written.
    const isContentless = this.#module.includes('contentless');
    return isContentless ? sql.replace(/^INSERT( OR \w+)?(?= INTO search \(rowid)/, 'INSERT OR REPLACE') : sql;
  }

  /** Long texts reach a small `maxTransactionBytes` when the index is written, which is later than the statement. */
  #text(): string {
    const length = this.#source.pick([1, 2, 3, 10, 80]);
    return `'${Array.from({ length }, () => this.#source.pick(words)).join(' ')}'`;
  }
}
