import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import { seedRange } from '../seeds.ts';
import type { PathName } from './paths.ts';
import { runSeed } from './run-seeds.ts';
import { Sites } from './sites.ts';

/** Runs the first seeds on some paths, with and without the fast paths. Several files share the paths, so that they run in parallel. */
export function testPaths(paths: readonly PathName[], seeds: number): void {
  for (const fastPathsOff of ['', 'all']) {
    describe(`${fastPathsOff ? 'without' : 'with'} fast paths:`, () => {
      const sites = new Sites(fastPathsOff);
      after(() => sites[Symbol.asyncDispose]());
      for (const path of paths) {
        test(`random programs do on the path ${path} what they do on plain SQLite`, async () => {
          const site = await sites.site(path);
          for (const seed of seedRange(seeds)) {
            const report = await runSeed(site, seed, fastPathsOff);
            assert.ok(report === undefined, report ?? '');
          }
        });
      }
    });
  }
}
