/** The libraries as applications get them, from the built program if there is one. */
import { createRequire } from 'node:module';
import type * as libraryApi from 'quorate';
import type * as adapterApi from 'quorate/better-sqlite3';
import { adapter, library } from '../program.ts';

export const { Quorate } = (await import(library)) as typeof libraryApi;

export const { default: Adapter } = (await import(adapter)) as typeof adapterApi;

/** The package better-sqlite3. */
export const Original = createRequire(import.meta.url)('original-better-sqlite3') as typeof Adapter;
