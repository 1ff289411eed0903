import { execFile } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import type { Command } from 'commander';
import { defineOptions, option } from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { isLoopback } from '../tls/interface.ts';
import { type CommandContext, configFolder, onServer } from './command-context.ts';

const dashboardOptions = defineOptions('Browser', {
  open: option.boolean({ default: false }, 'Also open the link in the browser of this machine.'),
});

/** What opens a link, by platform. */
const openers: Readonly<Record<string, readonly [string, ...string[]]>> = {
  darwin: ['open'],
  win32: ['explorer'],
};

export function addDashboardCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('dashboard')
    .description('Print a single-use link that logs you in to the dashboard. It expires after 5 minutes.');
  onServer(context, command, dashboardOptions, ['dashboard', 'dashboard --open', 'dashboard --host 10.0.0.5']).run(
    async ({ client, host, open, json }) => {
      const { code, expiresAtMs, httpUrl } = await client.users.createLoginCode();
      const url = dashboardUrl(httpUrl, host, code);
      context.print(json, { url, expiresAtMs }, () => `${url}\n`);
      if (open) {
        await openInBrowser(writeRedirect(context, url));
      }
    },
  );
}

/**
 * The link with a code in its fragment, which browsers do not send to servers.
 * @param httpUrl as the server knows it, perhaps only for its own machine
 * @param host with which this command has reached it
 */
export function dashboardUrl(httpUrl: string, host: string, code: string): string {
  const url = new URL(httpUrl);
  if (isLoopback(url.hostname.replace(/^\[|\]$/g, '')) && !isLoopback(host)) {
    url.hostname = host.includes(':') ? `[${host}]` : host;
  }
  url.hash = `code=${code}`;
  return url.href;
}

/**
 * Writes a page that leads to the link, and returns its path. As an argument of the browser, the link would be in the process list, where
 * another user of the machine could take its code first.
 */
function writeRedirect({ runtime, env }: CommandContext, url: string): string {
  const file = path.join(configFolder(env), 'dashboard.html');
  runtime.files.makeDirectorySync(path.dirname(file));
  const page = `<!doctype html><meta http-equiv="refresh" content="0; url=${url.replaceAll('"', '%22')}">\n`;
  runtime.files.writeFileAtomicSync(file, Buffer.from(page), 0o600);
  return file;
}

/** @throws QuorateError UNAVAILABLE */
async function openInBrowser(file: string): Promise<void> {
  const [opener, ...rest] = openers[process.platform] ?? ['xdg-open'];
  await new Promise<void>((resolve, reject) => {
    execFile(opener, [...rest, file], (cause) => {
      // The one of Windows ends with 1 even if it works.
      if (cause === null || process.platform === 'win32') {
        return resolve();
      }
      reject(
        new QuorateError('UNAVAILABLE', `no browser could be opened with ${opener}`, {
          cause,
          hint: 'Open the link yourself.',
        }),
      );
    });
  });
}
