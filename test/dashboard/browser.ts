/** The dashboard in a real Chromium. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core';
import { findBrowser } from '../../scripts/browser.ts';
import { buildDashboard } from '../../scripts/dashboard.ts';
import type { ServerProcess, TestScope } from '../server-process.ts';

const executablePath = findBrowser();
export const skip = executablePath === undefined && 'There is no Chromium on the PATH.';

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** A tab with what went wrong in it. */
export interface Tab {
  readonly page: Page;
  readonly faults: string[];
}

/** One browser for the tests of a file. */
export class TestBrowser {
  #browser: Promise<Browser> | undefined;

  constructor(t: TestScope) {
    t.after(async () => await (await this.#browser)?.close());
  }

  async open(t: TestScope, options: BrowserContextOptions = {}): Promise<Tab> {
    this.#browser ??= launch();
    const context = await (await this.#browser).newContext(options);
    t.after(() => context.close());
    const page = await context.newPage();
    const faults: string[] = [];
    page.on('pageerror', (error) => faults.push(String(error)));
    page.on('console', (message) => {
      // A server that a test kills does not answer.
      if (message.type() === 'error' && !message.text().includes('ERR_')) {
        faults.push(message.text());
      }
    });
    return { page, faults };
  }

  /** A tab with the dashboard of a server, logged in as its administrator. */
  async logIn(t: TestScope, server: ServerProcess, options?: BrowserContextOptions): Promise<Tab> {
    const tab = await this.open(t, options);
    const { code } = await (await server.client()).users.createLoginCode();
    await tab.page.goto(`${server.httpUrl}/#code=${code}`);
    await tab.page.getByRole('navigation').waitFor();
    return tab;
  }
}

async function launch(): Promise<Browser> {
  if (process.env['QUORATE_BUILT_PROGRAM'] === undefined) {
    // Servers run from the sources.
    await buildDashboard('dist/dashboard');
  }
  return await chromium.launch(executablePath === undefined ? {} : { executablePath });
}

/** Finds what people with disabilities could not use, also in dark colours. */
export async function assertAccessible(page: Page): Promise<void> {
  await page.evaluate(axe);
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    const found = await page.evaluate(
      async (rules) => {
        const { violations } = await (globalThis as unknown as { axe: typeof import('axe-core') }).axe.run({
          // Its copies of style sheets are inline styles, which the page does not allow.
          preload: false,
          ...rules,
        });
        return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ target }) => target).join(', ')}`);
      },
      colorScheme === 'dark' ? { runOnly: ['color-contrast'] } : {},
    );
    assert.deepEqual(found, [], colorScheme);
  }
}
