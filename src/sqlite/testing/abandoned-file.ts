/** Test helper: makes database files as an application leaves them when it is killed. */
import fs from 'node:fs';
import { DatabaseSync } from 'node:sqlite';

/** Rows that `abandonedFile` has committed. */
export const committedRows = 1000;

/**
 * Makes the files that a killed application leaves: in `wal` mode all rows are in the `-wal`; in `delete` mode half of a
 * transaction that was not committed is in the file, and what it has overwritten in the `-journal`.
 */
export function abandonedFile(target: string, mode: 'wal' | 'delete'): string {
  const source = `${target}.living`;
  const db = new DatabaseSync(source);
  try {
    db.exec(`PRAGMA journal_mode = ${mode}; PRAGMA cache_size = 2; CREATE TABLE t (id INTEGER PRIMARY KEY, a);
      WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${committedRows})
      INSERT INTO t SELECT i, printf('%0200d', i) FROM n;`);
    if (mode === 'delete') {
      db.exec("BEGIN; UPDATE t SET a = 'lost'");
    }
    for (const suffix of ['', '-wal', '-journal']) {
      if (fs.existsSync(`${source}${suffix}`)) {
        fs.copyFileSync(`${source}${suffix}`, `${target}${suffix}`);
      }
    }
  } finally {
    db.close();
    fs.rmSync(source);
  }
  return target;
}
