import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { NodeClient } from '../../grpc-client/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { clientOptions, securityOf } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';
import { readPassword } from '../terminal/prompts.ts';

const passwordOptions = defineOptions('Login', {
  password: option.string(
    { secret: true },
    'Password (default: prompt, or the first line of standard input). Other users of this machine can see flags; prefer the file.',
  ),
});

/** How long a login waits for a server that has just started and gets its users from its primary, in milliseconds. */
const usersLimitMs = 30_000;

const options = { ...passwordOptions, ...clientOptions } as const;

export function addLoginCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('login <user>')
    .description('Log in to a server and save the token for later commands.');
  describe(command, options, [
    'login admin',
    'login admin --password-file ./password.txt',
    'login admin --host 10.0.0.5 --port 3322 --tls-ca ./tls/ca.crt',
  ]).action(async (user: string) => {
    const { host, port, password, json, ...values } = context.parse(command, options).values;
    const security = securityOf(values);
    using client = new NodeClient({ host, port, clock: context.runtime.clock, security });
    const given = password ?? (await readPassword(`Password for ${user} at ${host}:${port}: `));
    const { token, expiresAtMs } = await whenUsersAreLoaded(context.runtime, () => client.login(user, given));
    context.tokens.save(host, port, { user, token, expiresAtMs, security });
    const until = new Date(expiresAtMs).toISOString();
    context.print(json, { user, host, port, token, expiresAtMs }, () => `logged in as ${user} until ${until}\n`);
  });
}

/** Repeats a login as long as the server answers that it may lack users. */
export async function whenUsersAreLoaded<T>(
  { clock, timers }: Pick<Runtime, 'clock' | 'timers'>,
  logIn: () => Promise<T>,
): Promise<T> {
  for (const endMs = clock.monotonicMs() + usersLimitMs; ;) {
    try {
      return await logIn();
    } catch (error) {
      const { code, details } = asQuorateError(error);
      const retryAfterMs = details?.['retryAfterMs'];
      if (code !== 'UNAVAILABLE' || typeof retryAfterMs !== 'number' || clock.monotonicMs() >= endMs) {
        throw error;
      }
      await timers.sleep(retryAfterMs);
    }
  }
}
