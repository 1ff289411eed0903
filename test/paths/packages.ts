/** The libraries as applications get them, from the built program if there is one. */
import { createRequire } from 'node:module';
import type * as libraryApi from 'quorate';
import type * as adapterApi from 'quorate/better-sqlite3';
import type * as nodeSqliteApi from 'quorate/sqlite';
import { adapter, library, nodeSqlite } from '../program.ts';

export const { Quorate } = (await import(library)) as typeof libraryApi;

export const { default: Adapter } = (await import(adapter)) as typeof adapterApi;

export const { DatabaseSync } = (await import(nodeSqlite)) as typeof nodeSqliteApi;

/** The package better-sqlite3. */
export const Original = createRequire(import.meta.url)('original-better-sqlite3') as typeof Adapter;
