import { defineOptions, option } from './option.ts';

/** Of every command that works on many databases. */
export const manyDatabasesOptions = defineOptions('Many databases', {
  concurrency: option.integer(
    { default: 4, min: 1, max: 64 },
    'Number of databases processed concurrently per primary node.',
  ),
});

export const rolloutOptions = defineOptions('Many databases', {
  ...manyDatabasesOptions,
  canaries: option.integer(
    { default: 3, max: 1_000 },
    'Number of databases migrated first, one at a time. The run stops if one fails.',
  ),
});
