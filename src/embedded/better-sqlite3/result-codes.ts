/** Result codes of SQLite by number, https://www.sqlite.org/rescode.html. */
const primary = [
  ...[
    'OK',
    'ERROR',
    'INTERNAL',
    'PERM',
    'ABORT',
    'BUSY',
    'LOCKED',
    'NOMEM',
    'READONLY',
    'INTERRUPT',
    'IOERR',
    'CORRUPT',
  ],
  ...[
    'NOTFOUND',
    'FULL',
    'CANTOPEN',
    'PROTOCOL',
    'EMPTY',
    'SCHEMA',
    'TOOBIG',
    'CONSTRAINT',
    'MISMATCH',
    'MISUSE',
    'NOLFS',
  ],
  ...['AUTH', 'FORMAT', 'RANGE', 'NOTADB', 'NOTICE', 'WARNING'],
];

/** Extended codes, from 1: the higher byte of the number. */
const extended: Readonly<Record<string, string>> = {
  ERROR: 'MISSING_COLLSEQ RETRY SNAPSHOT RESERVESIZE KEY UNABLE',
  IOERR: `READ SHORT_READ WRITE FSYNC DIR_FSYNC TRUNCATE FSTAT UNLOCK RDLOCK DELETE BLOCKED NOMEM ACCESS CHECKRESERVEDLOCK LOCK CLOSE
    DIR_CLOSE SHMOPEN SHMSIZE SHMLOCK SHMMAP SEEK DELETE_NOENT MMAP GETTEMPPATH CONVPATH VNODE AUTH BEGIN_ATOMIC COMMIT_ATOMIC
    ROLLBACK_ATOMIC DATA CORRUPTFS IN_PAGE BADKEY CODEC`,
  LOCKED: 'SHAREDCACHE VTAB',
  BUSY: 'RECOVERY SNAPSHOT TIMEOUT',
  CANTOPEN: 'NOTEMPDIR ISDIR FULLPATH CONVPATH DIRTYWAL SYMLINK',
  CORRUPT: 'VTAB SEQUENCE INDEX',
  READONLY: 'RECOVERY CANTLOCK ROLLBACK DBMOVED CANTINIT DIRECTORY',
  ABORT: '- ROLLBACK',
  CONSTRAINT: 'CHECK COMMITHOOK FOREIGNKEY FUNCTION NOTNULL PRIMARYKEY TRIGGER UNIQUE VTAB ROWID PINNED DATATYPE',
  NOTICE: 'RECOVER_WAL RECOVER_ROLLBACK RBU',
  WARNING: 'AUTOINDEX',
  AUTH: 'USER',
};

/** The name of a result code, such as `SQLITE_CONSTRAINT_UNIQUE` for 2067. */
export function resultCodeName(code: number): string {
  const name = primary[code & 0xff];
  if (name === undefined) {
    return `UNKNOWN_SQLITE_ERROR_${code}`;
  }
  const detail = extended[name]?.split(/\s+/)[(code >> 8) - 1];
  return detail === undefined ? `SQLITE_${name}` : `SQLITE_${name}_${detail}`;
}

/** The number for a name of `resultCodeName`; undefined for other names. */
export function resultCodeNumber(name: string): number | undefined {
  const [, first = '', detail = ''] = /^SQLITE_([A-Z]+)_?(.*)$/.exec(name) ?? [];
  const high = (extended[first]?.split(/\s+/).indexOf(detail) ?? -1) + 1;
  return primary.includes(first) ? primary.indexOf(first) + (high << 8) : undefined;
}
