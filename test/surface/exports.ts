/** What programs can import, with its types, as the compiler sees it. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { createFileSystemLayer } from 'typescript/fs';
import {
  API,
  type Checker,
  type Symbol as Declared,
  NodeBuilderFlags,
  type Project,
  SymbolFlags,
  type Type,
  TypeFlags,
} from 'typescript/sync';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** Prints what an alias stands for, not its name. */
const resolved = NodeBuilderFlags.InTypeAlias;

interface Manifest {
  readonly exports: Readonly<Record<string, { readonly 'quorate-source': string }>>;
}

const manifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as Manifest;

/** Sources by the names under which programs import them. */
const packages = Object.fromEntries(
  Object.entries(manifest.exports).map(([name, { 'quorate-source': file }]) => [path.join('quorate', name), file]),
);

/** Types that callers make: what was accepted must be accepted. All others are answers, which may promise more. */
const isGiven = /(Options|Statement)$/;

/** `OWNER.MEMBER: TYPE`, `FUNCTION: TYPE` or `UNION = PART`, after the package. */
const promise = /^(\S+) (?:(typeof \w+|\w+)\.)?(\w+|\[[^\]]+\])(\??)(:| =) (.*)$/;

/** Programs with these files exist only in the memory of the compiler. */
function compile<Result>(files: Readonly<Record<string, string>>, use: (project: Project) => Result): Result {
  const config = path.join(root, 'test', 'surface', 'tsconfig.json');
  const texts = new Map(Object.entries(files).map(([name, text]) => [path.join(root, name), text]));
  const all = [...Object.values(packages), ...Object.keys(files)].map((name) => path.join(root, name));
  texts.set(config, JSON.stringify({ extends: '../../tsconfig.json', include: [], files: all }));
  const api = new API({ cwd: root });
  try {
    const snapshot = api.createSnapshot({ openProjects: [config], fileSystem: createFileSystemLayer([...texts]) });
    const project = snapshot.getConfiguredProject(config);
    if (project === undefined) {
      throw new Error('the compiler has opened no project');
    }
    return use(project);
  } finally {
    api.close();
  }
}

function exportsOf({ program, checker }: Project, file: string): readonly Declared[] {
  const source = program.getSourceFile(path.join(root, file));
  const module = source && checker.getSymbolAtLocation(source);
  return module === undefined ? [] : checker.getExportsOfModule(module);
}

/**
 * One line for each function, each member of a class or an object, and each part of a union.
 * @param recorded lines of earlier versions: those are also returned whose type has changed, but still takes and returns what it did
 */
export function exportPromises(recorded: readonly string[]): string[] {
  const found = compile({}, (project) =>
    Object.entries(packages).map(([name, file]) => {
      const symbols = exportsOf(project, file);
      const lines = symbols.flatMap((exported) => linesOf(project.checker, exported));
      return { name, exported: symbols.map((symbol) => symbol.name), lines: lines.map((line) => `${name} ${line}`) };
    }),
  );
  const today = found.flatMap(({ lines }) => lines);
  const known = new Set(today);
  const changed = recorded.filter((line) => !known.has(line));
  return changed.length === 0 ? today : [...today, ...compatible(changed, found)];
}

function linesOf(checker: Checker, exported: Declared): string[] {
  const { name } = exported;
  const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
  const value = checker.getTypeOfSymbol(symbol);
  if (symbol.flags & SymbolFlags.Variable) {
    return [`${name}: object`];
  }
  if (symbol.flags & SymbolFlags.Function) {
    return [`${name}: ${print(checker, value)}`];
  }
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const fixed = symbol.flags & SymbolFlags.Class ? membersOf(checker, `typeof ${name}`, value) : [];
  const members = type.isUnionType() ? [] : membersOf(checker, name, type);
  const parts = symbol.flags & SymbolFlags.TypeAlias && members.length === 0 ? partsOf(type) : [];
  return [...fixed, ...members, ...parts.map((part) => `${name} = ${print(checker, part, resolved)}`)];
}

function partsOf(type: Type): readonly Type[] {
  return type.isUnionType() ? (type.getTypes() ?? []) : [type];
}

function membersOf(checker: Checker, owner: string, type: Type | undefined): string[] {
  const members = type === undefined ? [] : checker.getPropertiesOfType(type);
  return members.filter(isOwn).flatMap((member) => {
    // Only what a released version promised of these is in the list.
    if (member.getJsDocTags(checker).some((tag) => tag.name === 'deprecated')) {
      return [];
    }
    const name = member.name.replace(/^(?:__)?@(\w+)@\d+$/, '[Symbol.$1]');
    const mark = member.flags & SymbolFlags.Optional ? '?' : '';
    const own = checker.getTypeOfSymbol(member);
    if (own === undefined || own.flags & TypeFlags.Never) {
      return [];
    }
    // Each state or kind is a promise of its own, so that new ones can be added.
    const parts = partsOf(own).every((part) => part.isStringLiteralType()) ? partsOf(own) : [own];
    return parts.map((part) => `${owner}.${name}${mark}: ${print(checker, part)}`);
  });
}

/** Whether a member is public, and not one that JavaScript gives to every class, array or error. */
function isOwn({ name, declarations }: Declared): boolean {
  return !name.includes('#') && declarations.some((declaration) => declaration.path.startsWith(path.join(root, 'src')));
}

function print(checker: Checker, type: Type | undefined, flags = 0): string {
  const text = type && checker.typeToString(type, undefined, NodeBuilderFlags.NoTruncation | flags);
  // Nobody can call such an overload.
  return text?.replace(/\(\.\.\.\w+: never\): never; /, '') ?? 'unknown';
}

/** The lines that the compiler accepts as descriptions of what there is today. */
function compatible(
  lines: readonly string[],
  found: readonly { readonly name: string; readonly exported: readonly string[] }[],
): string[] {
  const files = found.map(({ name, exported }) => {
    const head = `import type { ${exported.join(', ')} } from '${name}'; export type R = Row;`;
    const own = lines.filter((line) => line.startsWith(`${name} `));
    return { own, name: `src/${name.replace('/', '-')}-promises.ts`, text: [head, ...own.map(assertion)].join('\n') };
  });
  return compile(Object.fromEntries(files.map(({ name, text }) => [name, text])), ({ program }) =>
    files.flatMap(({ own, name, text }) => {
      const errors = program.getSemanticDiagnostics(path.join(root, name));
      const broken = new Set(errors.map(({ pos }) => text.slice(0, pos).split('\n').length - 2));
      return own.filter((_, index) => !broken.has(index));
    }),
  );
}

/** A statement that compiles if a promise is kept. */
function assertion(line: string, index: number): string {
  const [, name, owner, member, mark, sign, type] = promise.exec(line) ?? [];
  if (sign === ' =') {
    return `export const p${index}: ${member} = null! as ${type};`;
  }
  const key = member?.startsWith('[') ? `typeof ${member.slice(1, -1)}` : `'${member}'`;
  const today = `Pick<${owner ?? `typeof import('${name}')`}, ${key}>`;
  const promised = `{ readonly ${member}${mark}: ${type} }`;
  const [target, source] = owner !== undefined && isGiven.test(owner) ? [today, promised] : [promised, today];
  return `export const p${index}: ${target} = null! as ${source};`;
}
