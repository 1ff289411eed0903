/** Counts how many databases are at each migration, and finds those whose schema differs from the others at the same one. */
import { quoteString } from '../formats/interface.ts';
import { type HistoryRow, historySql, historyTables, type MigrationTool } from './migration-history.ts';

/** Runs a query on one database. */
export type ReadRows = (sql: string) => Promise<readonly HistoryRow[]>;

export interface SchemaState {
  /** The definitions of its tables, indexes, views and triggers, by a label such as `table orders`. */
  readonly objects: ReadonlyMap<string, string>;
  /** Undefined if it has no table with a history. */
  readonly history: { readonly tool: MigrationTool; readonly rows: readonly HistoryRow[] } | undefined;
}

/** Gives a history the name that was asked for, also if it begins like the tables of Quorate or has other capitals. */
function schemaSql(histories: readonly string[]): string {
  const names = histories.map(quoteString);
  return [
    `SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL AND name COLLATE NOCASE NOT IN (${names.join(', ')})
      AND tbl_name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB 'quorate_*' AND tbl_name NOT GLOB '_quorate_*'`,
    ...names.map((name) => `SELECT type, ${name}, '' FROM sqlite_schema WHERE name = ${name} COLLATE NOCASE`),
  ].join(' UNION ALL ');
}

/** @param tables the history to look for. Default: that of any tool */
export async function readSchemaState(
  read: ReadRows,
  tables: Readonly<Partial<Record<MigrationTool, string>>> = historyTables,
): Promise<SchemaState> {
  const rows = await read(schemaSql(Object.values(tables)));
  const objects = new Map(rows.map(({ type, name, sql }) => [`${type} ${name}`, String(sql)]));
  const [found] = Object.entries(tables).filter(([, table]) => objects.delete(`table ${table}`));
  const history = found && { tool: found[0] as MigrationTool, rows: await read(historySql(found[1])) };
  return { objects, history };
}

export interface SurveyResult {
  /** The last migration of databases, or null for those without any; the newest first. */
  readonly migrations: readonly { readonly migration: string | null; readonly databases: readonly string[] }[];
  /** Databases whose schema is not the most frequent one at their migration. */
  readonly drift: readonly {
    readonly migration: string | null;
    readonly databases: readonly string[];
    /** Such as `lacks index orders_day`. */
    readonly differences: readonly string[];
  }[];
}

/** Databases with the same schema. */
interface Variant {
  /** The number of each definition, by its label. */
  readonly objects: ReadonlyMap<string, number>;
  readonly databases: string[];
}

/** Keeps each distinct definition once, so its memory grows with the variants and not with the databases. */
export class SchemaSurvey {
  readonly #definitions = new Map<string, number>();
  readonly #variantsByMigration = new Map<string | null, Map<string, Variant>>();

  add(database: string, migration: string | null, { objects }: SchemaState): void {
    const numbered = new Map([...objects].map(([label, sql]) => [label, this.#numberOf(sql)]));
    const key = [...numbered.values()].sort().join();
    const variants = this.#variantsByMigration.get(migration) ?? new Map<string, Variant>();
    const variant = variants.get(key) ?? { objects: numbered, databases: [] };
    variant.databases.push(database);
    this.#variantsByMigration.set(migration, variants.set(key, variant));
  }

  /** SQLite stores a definition as it was typed, so line ends and indentation are ignored. */
  #numberOf(sql: string): number {
    const text = sql.replace(/('[^']*')|\s+/g, (_, literal: string | undefined) => literal ?? ' ');
    const number = this.#definitions.get(text) ?? this.#definitions.size;
    this.#definitions.set(text, number);
    return number;
  }

  result(): SurveyResult {
    const groups = [...this.#variantsByMigration]
      .sort(([a], [b]) => (b ?? '').localeCompare(a ?? '', 'en', { numeric: true }))
      .map(([migration, variants]) => ({ migration, variants: mostFrequentFirst(variants.values()) }));
    return {
      migrations: groups.map(({ migration, variants }) => ({
        migration,
        databases: variants.flatMap(({ databases }) => databases).sort(),
      })),
      drift: groups.flatMap(({ migration, variants: [usual, ...others] }) =>
        others.map(({ databases, objects }) => ({
          migration,
          databases,
          differences: differences((usual as Variant).objects, objects),
        })),
      ),
    };
  }
}

/** Of equally frequent variants, the one with the first name wins, whichever database has answered first. */
function mostFrequentFirst(variants: Iterable<Variant>): Variant[] {
  const sorted = [...variants].map(({ objects, databases }) => ({ objects, databases: databases.toSorted() }));
  return sorted.sort(
    ({ databases: a }, { databases: b }) => b.length - a.length || (a[0] ?? '').localeCompare(b[0] ?? ''),
  );
}

function differences(usual: Variant['objects'], other: Variant['objects']): string[] {
  const labels = [...new Set([...usual.keys(), ...other.keys()])].sort();
  return labels
    .filter((label) => usual.get(label) !== other.get(label))
    .map((label) => {
      if (!other.has(label)) {
        return `lacks ${label}`;
      }
      return usual.has(label) ? `has a different ${label}` : `has an additional ${label}`;
    });
}
