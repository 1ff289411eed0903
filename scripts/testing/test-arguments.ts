/** Reads and checks the arguments of `npm test`, so that a mistake is reported before anything is built. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { root, type SuiteName, suiteNames } from './suites.ts';

export const usage = `Usage: npm test -- [PATH…] [--suite NAME] [--shard K/N] [--changed] [--since COMMIT] [--profile]
  PATH…     test files or folders to run instead of those of the suite
  --suite   ${suiteNames.join(', ')} (default: quick). \`npm run test:full\` runs all tests, with fresh seeds
  --shard   runs every Nth file, beginning with the Kth
  --changed runs only the files that your changes can affect; --since names the commit to compare with
  --profile shows where the processor time went`;

export interface TestArguments {
  readonly paths: readonly string[];
  readonly suite: SuiteName | undefined;
  readonly shard: { readonly index: number; readonly total: number } | undefined;
  readonly isForChanges: boolean;
  readonly since: string | undefined;
  readonly isProfiled: boolean;
}

/** @throws Error with a message for the user */
export function readTestArguments(): TestArguments {
  const { values, positionals: paths } = parseArgs({
    options: {
      suite: { type: 'string' },
      shard: { type: 'string' },
      changed: { type: 'boolean', default: false },
      since: { type: 'string' },
      profile: { type: 'boolean', default: false },
    },
    allowPositionals: true,
  });
  const missing = paths.find((name) => !existsSync(path.resolve(root, name)));
  if (missing !== undefined) {
    throw new Error(`${missing} does not exist. Paths are relative to the root of the repository.`);
  }
  const suite = suiteNames.find((name) => name === values.suite);
  if (suite !== values.suite) {
    throw new Error(`There is no suite "${values.suite}".`);
  }
  const seed = process.env['QUORATE_SEED'] ?? '';
  if (!/^\d{0,15}$/.test(seed)) {
    throw new Error(`QUORATE_SEED must be a whole number, not "${seed}".`);
  }
  return {
    paths,
    suite,
    shard: values.shard === undefined ? undefined : parseShard(values.shard),
    isForChanges: values.changed || values.since !== undefined,
    since: values.since,
    isProfiled: values.profile,
  };
}

function parseShard(text: string): TestArguments['shard'] {
  const [index = 0, total = 0] = /^(\d+)\/(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (index < 1 || index > total) {
    throw new Error(`--shard must be K/N with K from 1 to N, such as 2/6, not "${text}".`);
  }
  return { index, total };
}
