/**
 * Leaves only the type declarations that users of the package need, because an entry point refers to them:
 * `node scripts/public-types.ts [FOLDER]`, by default `dist`. It relies on the layout in which the compiler writes declarations.
 */
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import manifest from '../package.json' with { type: 'json' };

const folder = process.argv[2] ?? 'dist';

/** The declarations that `package.json` exports, relative to the folder. */
const entryPoints = Object.values(manifest.exports).map(({ types }) => path.relative('dist', types));

/** Stands for all names of a file. */
const everything = '*';

/** A statement begins with a keyword in the first column, or with the comments above that. */
const statementStart = /^(?<!\*\/\n)(?=(?:\/\*\*(?:[^*]|\*(?!\/))*\*\/\n)*(?:import|export|declare|interface|type) )/m;
const comments = /^ *\/\*\*[\s\S]*?\*\/\n/gm;
const declaration =
  /^(?:export )?(?:declare )?(?:abstract )?(?:class|const|function|interface|namespace|type) ([\w$]+)/;

/** `import { … } from '…'` and `export { … } from '…'`, also with `type`. */
const nameList = /^(?:import|export) (?:type )?\{([^}]*)\} from ['"](\.[^'"]+)\.ts['"]/;
const reexportedFile = /^export (?:type )?\* from ['"](\.[^'"]+)\.ts['"]/;

/** Any other use of a file, such as `import('…').Name`. */
const fileReferences = /['"](\.[^'"]+)\.ts['"](?:\)\.(\w+))?/g;

interface Statement {
  readonly text: string;
  /** The text without comments. */
  readonly code: string;
  /** What it declares. A statement without a name is kept with its file. */
  readonly name: string | undefined;
  isNeeded: boolean;
}

interface NeededFile {
  readonly statements: readonly Statement[];
  readonly names: Set<string>;
}

const neededFiles = new Map<string, NeededFile>();

const targetOf = (file: string, name: string): string => `${path.join(path.dirname(file), name)}.d.ts`;

function readStatements(file: string): Statement[] {
  const texts = readFileSync(file, 'utf8').split(statementStart);
  return texts.map((text) => {
    const code = text.replace(comments, '');
    return { text, code, name: declaration.exec(code)?.[1], isNeeded: false };
  });
}

/** The needed entries of a list of names, each with the name that it has in the file that it comes from. */
function neededEntries(list: string, names: ReadonlySet<string>): { readonly entry: string; readonly inner: string }[] {
  return list.split(',').flatMap((text) => {
    const entry = text.trim();
    const [inner = '', outer = inner] = entry.replace(/^type /, '').split(' as ');
    // With `module.exports`, `import` in CommonJS would find only what that declares.
    const isNeeded = entry !== '' && outer !== "'module.exports'" && (names.has(everything) || names.has(outer));
    return isNeeded ? [{ entry, inner }] : [];
  });
}

function need(file: string, name: string): void {
  const needed = neededFiles.get(file) ?? { statements: readStatements(file), names: new Set<string>() };
  neededFiles.set(file, needed);
  if (needed.names.has(name)) {
    return;
  }
  needed.names.add(name);
  for (const statement of needed.statements) {
    needFromStatement(file, statement, name);
  }
}

function needFromStatement(file: string, statement: Statement, name: string): void {
  const [, list, source = ''] = nameList.exec(statement.code) ?? [];
  const [, reexported] = reexportedFile.exec(statement.code) ?? [];
  if (list !== undefined) {
    for (const { inner } of neededEntries(list, new Set([name]))) {
      need(targetOf(file, source), inner);
    }
  } else if (reexported !== undefined) {
    statement.isNeeded = true;
    need(targetOf(file, reexported), name);
  } else if (!statement.isNeeded && (name === everything || (statement.name ?? name) === name)) {
    statement.isNeeded = true;
    needReferences(file, statement);
  }
}

/** Every word counts as a reference. One that is none keeps at most a declaration too many. */
function needReferences(file: string, { code }: Statement): void {
  for (const [, source = '', name = everything] of code.matchAll(fileReferences)) {
    need(targetOf(file, source), name);
  }
  for (const [word] of code.matchAll(/[\w$]+/g)) {
    need(file, word);
  }
}

function shortened({ text, code, isNeeded }: Statement, names: ReadonlySet<string>): string {
  const [, list] = nameList.exec(code) ?? [];
  if (list === undefined) {
    return isNeeded ? text : '';
  }
  const entries = neededEntries(list, names).map(({ entry }) => entry);
  return entries.length === 0 ? '' : text.replace(`{${list}}`, `{ ${entries.join(', ')} }`);
}

for (const entryPoint of entryPoints) {
  need(path.join(folder, entryPoint), everything);
}
for (const file of globSync(path.join(folder, '**', '*.d.ts'))) {
  const needed = neededFiles.get(file);
  if (needed === undefined) {
    rmSync(file);
  } else {
    const text = needed.statements.map((statement) => shortened(statement, needed.names)).join('');
    writeFileSync(file, text || 'export {};\n');
  }
}
