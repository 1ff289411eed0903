/** The ways in which writes to an application file succeed, but are not where its user expects them. */
import { ownDirectorySuffix } from '../../config/interface.ts';
import { changedCopyHint } from '../../database/interface.ts';
import type { HealthProblem } from '../types.ts';

/** The text of a problem on stderr. */
export function warningOf({ message, hint }: HealthProblem): string {
  return `${message}. ${hint}`;
}

export function unusedFileProblem(database: string, file: string, directory: string): HealthProblem {
  const beside = `${file}${ownDirectorySuffix}`;
  return {
    code: 'INVALID_ARGUMENT',
    database,
    message: `${file} cannot be written, or is not on the same volume as ${directory}. So the database is in that directory, and the content of the file is not used or updated`,
    hint:
      directory === beside
        ? 'Keep that directory, or put both into one writable directory.'
        : `Keep that directory, or stop the program and move it to ${beside}.`,
  };
}

export function unadoptedChangeProblem(database: string, file: string): HealthProblem {
  return {
    code: 'FILE_CHANGED',
    database,
    message: `another program has changed, moved or deleted ${file}, so its backups and replicas may have other rows`,
    hint: 'Open it for writing to adopt the change.',
  };
}

export function changedCopyProblem(database: string, file: string): HealthProblem {
  return {
    code: 'FILE_CHANGED',
    database,
    message: `another program has changed, moved or deleted ${file}, so it may have other rows than its primary or bucket`,
    hint: changedCopyHint,
  };
}

export function ignoredBackupProblem(database: string, file: string): HealthProblem {
  return {
    code: 'BACKUP_UNAVAILABLE',
    database,
    message: `${file} is not backed up as backup-to says, because a process without that setting runs its node`,
    hint: 'Give all processes the same settings, and restart the one that started first.',
  };
}

export function outsideRootProblem(database: string, file: string, root: string): HealthProblem {
  return {
    code: 'INVALID_ARGUMENT',
    database,
    message: `a symbolic link leads out of the root ${root} to ${file}, which is therefore not among the files of that root`,
    hint: `Move the file below the root, or give it settings of its own in ${file}${ownDirectorySuffix}.json.`,
  };
}

export function incompleteFileWarning(file: string): string {
  return `${file} lacks its last commits, because another connection is reading it. They are safe in ${file}-wal. Before you copy the file alone, end that read, and open and close the file again.`;
}
