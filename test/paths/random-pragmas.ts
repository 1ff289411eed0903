/** Random programs that set pragmas, and then run statements whose results show their effects. */
import { RandomSource } from '../random-source.ts';
import { isAmong, type PathName } from './paths.ts';
import type { Side, Step } from './program.ts';

const moves = 14;

/** These clients use a new connection for each call, and refuse a setting that would end with it. */
const pathsWithoutConnections: readonly PathName[] = ['client', 'hrana-http'];

/** These have a mode of auto-vacuum only where it takes effect at once. */
const pathsWithoutNextVacuum: readonly PathName[] = [...pathsWithoutConnections, 'hrana-ws'];

/** Settings that return nothing, and must not change any result. */
const tuning = [
  'automatic_index = OFF',
  'cache_size = -100',
  'cache_spill = OFF',
  'cell_size_check = ON',
  'checkpoint_fullfsync = ON',
  "encoding = 'UTF-8'",
  'fullfsync = ON',
  'page_size = 4096',
  'read_uncommitted = ON',
  'reverse_unordered_selects = OFF',
  'shrink_memory',
  'synchronous = NORMAL',
];

/** The program leaves the database without auto-vacuum, as the next one expects it. */
export function randomPragmaProgram(seed: number, path: PathName): Step[] {
  const random = new RandomSource(seed);
  const steps: Step[] = [];
  const write = (on: Side, ...statements: string[]) =>
    steps.push(...statements.map((sql): Step => ({ kind: 'write', on, sql })));
  const read = (on: Side, ...queries: string[]) =>
    steps.push(...queries.map((sql): Step => ({ kind: 'all', on, sql })));
  const set = (on: Side, name: string, values: readonly (string | number)[]) => {
    const value = random.pick(values);
    const run = name === 'max_page_count' || name === 'journal_size_limit' ? read : write;
    run(on, random.pick([`PRAGMA ${name} = ${value}`, `PRAGMA main.${name}(${value})`, `PRAGMA ${name}='${value}'`]));
  };
  const fill = (on: Side) => write(on, 'INSERT INTO filler VALUES (zeroblob(1000000))', 'DELETE FROM filler');
  const hasFreePages = 'SELECT freelist_count > 100 AS has_free_pages FROM pragma_freelist_count';
  const ofFile = (on: Side) => {
    set(on, 'auto_vacuum', ['FULL', 'INCREMENTAL', 2]);
    write(on, 'VACUUM');
    fill(on);
    read(on, 'PRAGMA auto_vacuum', hasFreePages);
    // A driver that runs a statement for its effect stops after the first page.
    write(on, 'PRAGMA incremental_vacuum(1)');
  };
  const ofConnection = [
    (on: Side) => {
      // SQLite raises the limit to the size of the file, which has more tables here.
      write(on, 'VACUUM');
      set(on, 'max_page_count', [200, 100_000]);
      read(on, 'PRAGMA max_page_count');
      fill(on);
      fill(on === 0 ? 1 : 0);
      set(on, 'max_page_count', [100_000]);
    },
    (on: Side) => {
      // With a view, SQLite's VACUUM would change the last rowid.
      write(on, "CREATE VIEW columns AS SELECT name FROM pragma_table_info('note')");
      set(on, 'trusted_schema', ['OFF', 0, 'ON']);
      read(on, 'PRAGMA trusted_schema', 'SELECT * FROM columns');
      write(random.pick([0, 1]), 'INSERT INTO note SELECT name FROM columns');
      write(on, 'DROP VIEW columns');
    },
    (on: Side) => {
      set(on, 'journal_size_limit', [0, 100_000, -1]);
      read(on, 'PRAGMA journal_size_limit');
    },
  ];
  const ofSpeed = (on: Side) => {
    write(on, `PRAGMA ${random.pick(tuning)}`, `INSERT INTO note VALUES ('${random.name('note')}')`);
    read(on, 'SELECT * FROM note');
  };
  const keepsMode = !isAmong(path, pathsWithoutNextVacuum);
  const choices = [
    ofSpeed,
    ...(keepsMode ? [ofFile] : []),
    ...(isAmong(path, pathsWithoutConnections) ? [] : ofConnection),
  ];
  write(0, 'CREATE TABLE filler (content)', 'CREATE TABLE note (text)', 'VACUUM');
  for (let count = 0; count < moves; count++) {
    random.pick(choices)(random.pick([0, 1]));
  }
  write(0, ...(keepsMode ? ['PRAGMA auto_vacuum = NONE', 'VACUUM'] : []));
  return steps;
}
