import process from 'node:process';
import type { TestContext } from 'node:test';

/** Makes `process.platform` name another operating system until the test ends. */
export function pretendPlatform(t: TestContext, platform: NodeJS.Platform): void {
  const real = process.platform;
  Object.defineProperty(process, 'platform', { value: platform });
  t.after(() => Object.defineProperty(process, 'platform', { value: real }));
}
