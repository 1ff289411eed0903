/** Checks the imports between the layers of src/, and from dashboard/: `node scripts/check-layers.ts`. The rules are in layer-rules.ts. */
import { fileURLToPath } from 'node:url';
import {
  allowedNeighbours,
  browserLayers,
  browserTypeLayers,
  doorFile,
  guardedMembers,
  guardedMembersAllowed,
  guardedModules,
  layers,
  maxFileLines,
  sublayers,
} from './layer-rules.ts';
import { type Import, isTest, layerOf, readSourceTree, type SourceFile } from './source-tree.ts';

/** One message per violation, each beginning with the path of the file. */
export function findViolations(root: string): string[] {
  const files = readSourceTree(root, 'src');
  const sources = files.filter((file) => !isTest(file.path));
  return [
    ...sources.flatMap((file) => [
      ...file.imports.flatMap((imported) => importViolations(file, imported)),
      ...memberViolations(file),
      ...lengthViolations(file),
    ]),
    ...sources.filter((file) => browserLayers.includes(file.layer)).flatMap(browserViolations),
    ...readSourceTree(root, 'dashboard').flatMap((file) => [...browserViolations(file), ...dashboardViolations(file)]),
    ...findCycles(sources),
  ];
}

function rankOf(layer: string): number {
  return layers.findIndex((line) => line.includes(layer));
}

function importViolations(file: SourceFile, imported: Import): string[] {
  if (rankOf(file.layer) === -1) {
    return [`${file.path}: "${file.layer}" is not a layer of scripts/layer-rules.ts`];
  }
  return imported.target === undefined ? moduleViolations(file, imported) : layerViolations(file, imported.target);
}

function moduleViolations(file: SourceFile, imported: Import): string[] {
  const guard = guardedModules.find((candidate) => candidate.module === imported.specifier);
  if (guard === undefined || imported.typeOnly || guard.allowed.some((prefix) => file.path.startsWith(prefix))) {
    return [];
  }
  return [`${file.path}: imports ${guard.module}; ${guard.remedy}`];
}

function layerViolations(file: SourceFile, target: string): string[] {
  const layer = layerOf(target);
  if (!target.startsWith('src/')) {
    return [`${file.path}: imports ${target}, which is outside src`];
  }
  if (layer === file.layer) {
    return sublayerViolations(file, target);
  }
  const found: string[] = [];
  if (!mayUse(file.layer, layer)) {
    found.push(`${file.path}: the layer "${file.layer}" must not use "${layer}" (${target})`);
  }
  return [...found, ...doorViolations(file, target)];
}

function sublayerViolations({ path, layer }: SourceFile, target: string): string[] {
  const order = sublayers[layer];
  if (order === undefined) {
    return [];
  }
  const ranks = [...order, doorFile];
  const sublayerOf = (name: string) => {
    const inLayer = name.slice(`src/${layer}/`.length);
    return ranks.find((rank) => inLayer.startsWith(`${rank}/`)) ?? inLayer;
  };
  const [from = '', to = ''] = [path, target].map(sublayerOf);
  const unknown = [from, to].find((name) => !ranks.includes(name));
  if (unknown !== undefined) {
    return [`${path}: "${unknown}" is not a sublayer of "${layer}" in scripts/layer-rules.ts`];
  }
  return ranks.indexOf(to) > ranks.indexOf(from)
    ? [`${path}: the sublayer "${from}" must not use "${to}" (${target})`]
    : [];
}

function doorViolations(file: SourceFile, target: string): string[] {
  const door = `src/${layerOf(target)}/${doorFile}`;
  return target === door ? [] : [`${file.path}: imports ${target} instead of ${door}`];
}

/** The dashboard is outside of all layers, so it imports each of them through its interface. */
function dashboardViolations(file: SourceFile): string[] {
  return file.imports.flatMap(({ target }) => (target?.startsWith('src/') ? doorViolations(file, target) : []));
}

/** Checks a file that runs in browsers, where an import that leads to Node.js fails. */
function browserViolations(file: SourceFile): string[] {
  return file.imports.flatMap(({ specifier, target, typeOnly }) => {
    if (target === undefined) {
      const needsNode = specifier.startsWith('node:');
      return needsNode ? [`${file.path}: runs in browsers, so it must not import ${specifier}`] : [];
    }
    const layer = layerOf(target);
    if (!target.startsWith('src/') || browserLayers.includes(layer)) {
      return [];
    }
    if (browserTypeLayers.includes(layer)) {
      return typeOnly ? [] : [`${file.path}: runs in browsers, so it may use "${layer}" only with "import type"`];
    }
    return [`${file.path}: runs in browsers, so it must not use "${layer}" (${target})`];
  });
}

function mayUse(from: string, to: string): boolean {
  const target = rankOf(to);
  return target !== -1 && (target < rankOf(from) || allowedNeighbours.has(`${from}>${to}`));
}

function memberViolations(file: SourceFile): string[] {
  if (guardedMembersAllowed.some((prefix) => file.path.startsWith(prefix))) {
    return [];
  }
  const codeLines = file.text.split('\n').filter((line) => !/^\s*(\/\/|\/\*|\*)/.test(line));
  const match = guardedMembers.exec(codeLines.join('\n'));
  return match === null ? [] : [`${file.path}: uses ${match[1]}; use src/runtime, so that simulations can repeat it`];
}

function lengthViolations(file: SourceFile): string[] {
  const lines = file.text.trimEnd().split('\n').length;
  return lines > maxFileLines ? [`${file.path}: has ${lines} lines; the limit is ${maxFileLines}`] : [];
}

/** Depth-first search, also through imports of types. A file that is already on the current path closes a cycle. */
function findCycles(files: readonly SourceFile[]): string[] {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const done = new Set<string>();
  const trail: string[] = [];
  const found: string[] = [];
  const visit = (current: string): void => {
    const start = trail.indexOf(current);
    if (start !== -1) {
      found.push(`${current}: is part of a cycle: ${[...trail.slice(start), current].join(' > ')}`);
      return;
    }
    const file = byPath.get(current);
    if (file === undefined || done.has(current)) {
      return;
    }
    trail.push(current);
    for (const { target } of file.imports) {
      if (target !== undefined) {
        visit(target);
      }
    }
    trail.pop();
    done.add(current);
  };
  for (const file of files) {
    visit(file.path);
  }
  return found;
}

if (import.meta.main) {
  const violations = findViolations(fileURLToPath(new URL('..', import.meta.url)));
  for (const violation of violations) {
    console.error(violation);
  }
  process.exitCode = violations.length === 0 ? 0 : 1;
}
