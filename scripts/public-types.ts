/**
 * Leaves only the type declarations that users of the package need, because the library or the client refers to them:
 * `node scripts/public-types.ts [FOLDER]`, by default `dist`. The interface of a layer keeps only the names that are needed of it.
 */
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';

const folder = process.argv[2] ?? 'dist';

/** Names that are taken from each file. */
const needed = new Map<string, Set<string>>();

/** `import { … } from '…'` and `export { … } from '…'`, also with `type`. */
const lists = /(?:import|export) (?:type )?\{([^}]*)\} from '(\.[^']+)\.ts';\n?/g;

const wholeFiles = /export \* (?:as \w+ )?from '(\.[^']+)\.ts'/g;

const isDoor = (file: string): boolean =>
  path.basename(file) === 'interface.d.ts' && readFileSync(file, 'utf8').search(wholeFiles) < 0;
const targetOf = (file: string, name: string): string => `${path.join(path.dirname(file), name)}.d.ts`;

/** The names in a list, each as its file calls it and as others call it. */
function namesIn(list: string): { readonly entry: string; readonly inner: string; readonly outer: string }[] {
  return list
    .split(',')
    .map((entry) => entry.trim())
    .filter((entry) => entry !== '')
    .map((entry) => {
      const [inner = '', outer = inner] = entry.replace(/^type /, '').split(' as ');
      return { entry, inner, outer };
    });
}

function need(file: string, name: string): void {
  const names = needed.get(file) ?? new Set();
  if (names.has(name)) {
    return;
  }
  const isNew = names.size === 0;
  needed.set(file, names.add(name));
  const text = readFileSync(file, 'utf8');
  for (const [, list = '', source = ''] of text.matchAll(lists)) {
    for (const { inner } of namesIn(list).filter(({ outer }) => !isDoor(file) || outer === name)) {
      need(targetOf(file, source), inner);
    }
  }
  if (isNew) {
    for (const [, source = '', inner = ''] of text.matchAll(/import\('(\.[^']+)\.ts'\)\.(\w+)/g)) {
      need(targetOf(file, source), inner);
    }
    for (const [, source = ''] of text.matchAll(wholeFiles)) {
      need(targetOf(file, source), '*');
    }
  }
}

for (const door of ['embedded', 'client'].map((name) => path.join(folder, name, 'interface.d.ts'))) {
  for (const [, list = ''] of readFileSync(door, 'utf8').matchAll(lists)) {
    // With this one, `import` in CommonJS would find only what it declares.
    for (const { outer } of namesIn(list).filter(({ outer }) => outer !== "'module.exports'")) {
      need(door, outer);
    }
  }
}
// These declare what they export themselves, so they need all of their imports.
need(path.join(folder, 'embedded', 'better-sqlite3', 'entry.d.ts'), 'default');
need(path.join(folder, 'embedded', 'better-sqlite3', 'register.d.ts'), '');
need(path.join(folder, 'embedded', 'node-sqlite', 'entry.d.ts'), 'default');
need(path.join(folder, 'embedded', 'node-sqlite', 'register.d.ts'), '');
need(path.join(folder, 'api', 'libsql-client.d.ts'), 'libsqlClient');
for (const file of globSync(path.join(folder, '**', '*.d.ts'))) {
  const names = needed.get(file);
  if (names === undefined) {
    rmSync(file);
  } else if (isDoor(file)) {
    const shorten = (line: string, list: string) => {
      const rest = namesIn(list).filter(({ outer }) => names.has(outer));
      return rest.length === 0 ? '' : line.replace(list, ` ${rest.map(({ entry }) => entry).join(', ')} `);
    };
    writeFileSync(file, readFileSync(file, 'utf8').replace(lists, shorten));
  }
}
