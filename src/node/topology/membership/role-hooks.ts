/** Tells the operator when the primary of a group changes, by a shell command, a webhook or a listener in this process. */

import { spawn } from 'node:child_process';
import process from 'node:process';
import { isoTime, type Logger, type Runtime } from '../../../runtime/interface.ts';
import type { RoleEvent } from '../../basics/settings/node-options.ts';

export interface RoleHooksOptions {
  /** Shell command; gets the event in QUORATE_* variables. */
  readonly command: string | undefined;
  /** URL that receives the event as JSON. */
  readonly webhook: string | undefined;
  /** Called at once. */
  readonly listener?: ((event: RoleEvent) => void) | undefined;
  readonly nodeName: string;
  readonly runtime: Runtime;
}

/** Maximum number of queued events; beyond it, the oldest are dropped and counted. */
const maxQueuedEvents = 100;
/** Timeout of a hook in milliseconds. */
const hookTimeoutMs = 10_000;

/** Runs the user's hooks when a primary changes: one event at a time, in order. */
export class RoleHooks {
  readonly #options: RoleHooksOptions;
  readonly #queue: { readonly event: RoleEvent; readonly at: string }[] = [];
  #isRunning = false;
  #droppedEvents = 0;
  #failedHooks = 0;

  constructor(options: RoleHooksOptions) {
    this.#options = options;
  }

  /** Number of queued events, dropped events and failed hooks. */
  counts(): { readonly waiting: number; readonly limit: number; readonly dropped: number; readonly failed: number } {
    return {
      waiting: this.#queue.length,
      limit: maxQueuedEvents,
      dropped: this.#droppedEvents,
      failed: this.#failedHooks,
    };
  }

  notify(event: RoleEvent): void {
    const { command, webhook, listener, runtime } = this.#options;
    listener?.(event);
    if (command === undefined && webhook === undefined) {
      return;
    }
    this.#queue.push({ event, at: isoTime(runtime.clock.nowMs()) });
    if (this.#queue.length > maxQueuedEvents) {
      this.#queue.shift();
      this.#droppedEvents += 1;
    }
    void this.#drain();
  }

  async #drain(): Promise<void> {
    if (this.#isRunning) {
      return;
    }
    this.#isRunning = true;
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) {
      const { event, at } = next;
      await Promise.all([
        this.#runHook('command', () => this.#runCommand(event, at)),
        this.#runHook('webhook', () => this.#postWebhook(event, at)),
      ]);
    }
    this.#isRunning = false;
  }

  async #runHook(hook: string, action: () => Promise<void>): Promise<void> {
    try {
      await action();
    } catch (error) {
      this.#failedHooks += 1;
      const logger: Logger = this.#options.runtime.logger;
      logger.warn({ hook, error: (error as Error).message }, 'a role change hook failed');
    }
  }

  #runCommand({ database, role, term, primary }: RoleEvent, at: string): Promise<void> {
    const { command, nodeName } = this.#options;
    if (command === undefined) {
      return Promise.resolve();
    }
    const variables = {
      QUORATE_EVENT: 'role-change',
      QUORATE_DATABASE: database,
      QUORATE_ROLE: role,
      QUORATE_TERM: String(term),
      QUORATE_PRIMARY: primary,
      QUORATE_NODE: nodeName,
      QUORATE_TIME: at,
    };
    return new Promise((resolve, reject) => {
      const child = spawn(command, {
        shell: true,
        stdio: 'ignore',
        env: { ...environmentForHook(), ...variables },
        timeout: hookTimeoutMs,
      });
      child.once('error', reject);
      child.once('close', (code, signal) =>
        code === 0 ? resolve() : reject(new Error(`the command exited with ${signal ?? code}`)),
      );
    });
  }

  async #postWebhook(event: RoleEvent, at: string): Promise<void> {
    const { webhook, nodeName } = this.#options;
    if (webhook === undefined) {
      return;
    }
    const body = JSON.stringify({ event: 'role-change', ...event, node: nodeName, at });
    const { url, headers } = webhookTarget(webhook);
    const response = await fetch(url, {
      method: 'POST',
      headers: { ...headers, 'content-type': 'application/json' },
      body,
      signal: AbortSignal.timeout(hookTimeoutMs),
    });
    await response.body?.cancel();
    if (!response.ok) {
      throw new Error(`${url.host} answered ${response.status}`);
    }
  }
}

/** Moves the credentials of a URL to a header. `fetch` would refuse them, like an invalid URL, with an error that quotes the whole URL. */
function webhookTarget(webhook: string): { readonly url: URL; readonly headers: Record<string, string> } {
  const url = URL.parse(webhook);
  if (url === null) {
    throw new Error('the option role-change-webhook is not a URL');
  }
  const credentials = decodeURIComponent(`${url.username}:${url.password}`);
  url.username = '';
  url.password = '';
  const authorization = `Basic ${Buffer.from(credentials).toString('base64')}`;
  return { url, headers: credentials === ':' ? {} : { authorization } };
}

/** Excludes this server's own options, which may contain secrets. */
function environmentForHook(): Record<string, string | undefined> {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('QUORATE_')));
}
