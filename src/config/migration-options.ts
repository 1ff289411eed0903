import { defineOptions, option } from './option.ts';

/** Of every command that works on many databases. */
export const manyDatabasesOptions = defineOptions('Many databases', {
  concurrency: option.integer(
    { default: 4, min: 1, max: 64 },
    'Databases that are worked on at the same time, for each node that leads some.',
  ),
});

export const rolloutOptions = defineOptions('Many databases', {
  ...manyDatabasesOptions,
  canaries: option.integer(
    { default: 3, max: 1_000 },
    'Databases that are migrated first, one after the other. The run stops if one of them fails.',
  ),
});
