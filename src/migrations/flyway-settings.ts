/** Applies the settings of Flyway that decide whether a migration runs, or change its SQL. Nothing here does I/O. */
import type { Refusal } from './migration-text.ts';

interface Setting {
  /** The relative path of the file that has it. */
  readonly file: string;
  readonly key: string;
  readonly value: string;
}

/** The settings of one migration. A later one overrides an earlier one. */
export type FlywaySettings = readonly Setting[];

const projectFiles = ['flyway.conf', 'flyway.toml', 'flyway.user.toml'];

const trueOrFalse = /^(true|false)$/i;
const empty = /^(\[\s*\])?$/;

/** The supported values of all settings that a file `NAME.sql.conf` can have. */
const scriptValues: ReadonlyMap<string, RegExp> = new Map([
  ['shouldExecute', trueOrFalse],
  ['executeInTransaction', trueOrFalse],
  ['placeholderReplacement', trueOrFalse],
  ['encoding', /./],
]);

/** The supported values of the project's settings that choose or add SQL. The others concern Flyway's connection, history and checks. */
const projectValues: ReadonlyMap<string, RegExp> = new Map([
  ['target', /^(latest)?$/i],
  ['cherryPick', empty],
  ['skipExecutingMigrations', /^(false)?$/i],
  ['group', /^(false)?$/i],
  ['initSql', empty],
  ['callbacks', empty],
  ['callbackLocations', empty],
  ['errorOverrides', empty],
  ['resolvers', empty],
  ['migrationResolvers', empty],
  ['skipDefaultResolvers', /^(false)?$/i],
  ['sqlMigrationPrefix', /^V?$/],
  ['sqlMigrationSeparator', /^(__)?$/],
  ['sqlMigrationSuffixes', /^(\W*\.sql\W*)?$/],
]);

/** @param textOf returns the text of a file in the folder, which is empty if there is no such file */
export function flywaySettingsOf(migrationFile: string, textOf: (file: string) => string): FlywaySettings {
  return [...projectFiles, `${migrationFile}.conf`].flatMap((file) => parseSettings(file, textOf(file)));
}

/** Reads Java properties, and the single-line values of TOML. A setting of any environment counts. */
function parseSettings(file: string, text: string): Setting[] {
  const settings: Setting[] = [];
  let table = '';
  for (const line of text.split(/[\r\n]+/).map((one) => one.trim())) {
    table = /^\[([^\]]*)\]/.exec(line)?.[1] ?? table;
    const [, name, rest = ''] = /^([\w.-]+)\s*[=:]?\s*(.*)$/.exec(line) ?? [];
    if (name !== undefined && !table.endsWith('placeholders')) {
      const key = name.replace(/^(environments\.[^.]+\.)?(flyway\.)?/, '');
      const value = /^(["'])(.*?)\1\s*(#.*)?$/.exec(rest)?.[2] ?? rest.replace(/\s+#.*/, '');
      settings.push({ file, key, value });
    }
  }
  return settings;
}

function settingValue(settings: FlywaySettings, key: string): string | undefined {
  return settings.findLast((one) => one.key === key && one.value !== '')?.value;
}

/** Whether the migration neither runs nor enters the history. */
export function isSwitchedOff(settings: FlywaySettings): boolean {
  return settingValue(settings, 'shouldExecute')?.toLowerCase() === 'false';
}

/** Why Flyway would run something other than these statements; undefined if it would not. */
export function flywayRefusal(settings: FlywaySettings, statements: readonly string[]): Refusal | undefined {
  const sql = statements.join('\n');
  const unsupported = settings.find((one) => !isSupported(one)) ?? otherEncoding(settings, sql);
  if (unsupported !== undefined) {
    const { file, key } = unsupported;
    return {
      problem: `the setting ${key} in ${file} is not supported with this value`,
      hint:
        key === 'shouldExecute'
          ? 'Set it to true or false.'
          : `Remove the setting. To run the SQL as it is written, pass --ignore-files '${file}'.`,
    };
  }
  const placeholder = firstPlaceholder(settings, sql);
  if (placeholder === undefined) {
    return undefined;
  }
  return {
    problem: `Flyway would replace the placeholder ${placeholder}`,
    hint: 'Write its value into the file. If it is ordinary text, set placeholderReplacement=false in NAME.sql.conf beside the file.',
  };
}

function isSupported({ file, key, value }: Setting): boolean {
  if (projectFiles.includes(file)) {
    return projectValues.get(key)?.test(value) ?? true;
  }
  return scriptValues.get(key)?.test(value) ?? false;
}

/** The setting of an encoding in which the file would be a different text. */
function otherEncoding(settings: FlywaySettings, sql: string): Setting | undefined {
  const encoding = settings.findLast(({ key }) => key === 'encoding');
  return /^(utf|$)/i.test(encoding?.value ?? '') || !/\P{ASCII}/u.test(sql) ? undefined : encoding;
}

function firstPlaceholder(settings: FlywaySettings, sql: string): string | undefined {
  if (settingValue(settings, 'placeholderReplacement')?.toLowerCase() === 'false') {
    return undefined;
  }
  const prefix = settingValue(settings, 'placeholderPrefix') ?? '${';
  const suffix = settingValue(settings, 'placeholderSuffix') ?? '}';
  const start = sql.indexOf(prefix);
  const end = sql.indexOf(suffix, start + prefix.length);
  return start < 0 || end < 0 ? undefined : sql.slice(start, end + suffix.length).split('\n')[0];
}
