/**
 * Makes a program that nobody changed use `quorate/sqlite`, also in the packages that it imports:
 * `node --import quorate/sqlite/register app.js`. Quorate's own threads and processes inherit this hook, so it loads nothing in advance.
 */
import { createRequire, registerHooks, syncBuiltinESMExports } from 'node:module';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

/** The bundled package gets the real module from the function under this key (`scripts/bundle.ts`). */
const originalKey = Symbol.for('quorate.getBuiltinModule');

/** The sources import the real module, and are recognized by their folder. */
const sources = import.meta.url.endsWith('.ts') ? new URL('../..', import.meta.url).href : undefined;

const url = new URL(sources === undefined ? 'sqlite.js' : 'entry.ts', import.meta.url).href;

if (!(originalKey in process)) {
  const original = process.getBuiltinModule;
  const load = createRequire(import.meta.url);
  Object.defineProperty(process, originalKey, { value: original });
  process.getBuiltinModule = (name: string) => (name === 'node:sqlite' ? load(fileURLToPath(url)) : original(name));
  syncBuiltinESMExports();
  registerHooks({
    resolve: (name, context, next) => {
      const isOwn = sources !== undefined && context.parentURL?.startsWith(sources);
      return name === 'node:sqlite' && !isOwn ? { url, shortCircuit: true } : next(name, context);
    },
  });
}
