import { defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { requireEncryption } from '../../tls/interface.ts';
import type { CommandContext } from '../command-context.ts';
import { readText } from './change-client.ts';
import type { Sink } from './sink.ts';

export const sinkOptions = defineOptions('Receiver', {
  webhook: option.string({ placeholder: 'URL' }, 'Send the changes to this URL in signed POST requests.'),
  secretFile: option.path(
    { placeholder: 'FILE' },
    'Secret that signs the requests: whsec_ and 24 to 64 bytes in base64. Several lines: several signatures.',
  ),
  nats: option.string({ placeholder: 'URL' }, 'Publish the changes to this NATS server.'),
  stream: option.string(
    { placeholder: 'NAME' },
    'JetStream stream on the NATS server. It is created if there is none.',
  ),
  subject: option.string('Subject of the messages (default: quorate.DATABASE).'),
  natsCredentials: option.path(
    { placeholder: 'FILE' },
    'Login for the NATS server: a .creds file, or a file with USER:PASSWORD or a token.',
  ),
});

type SinkValues = OptionValues<typeof sinkOptions> & { readonly allowPlainText: boolean };

/** Opens the receiver that the options name; undefined if they name none. @throws QuorateError INVALID_ARGUMENT */
export async function openSink(
  database: string,
  context: CommandContext,
  { webhook, secretFile, nats, stream, subject, natsCredentials, allowPlainText }: SinkValues,
): Promise<Sink | undefined> {
  if (webhook !== undefined && nats !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', '--webhook and --nats cannot be used together', {
      hint: 'Run one command for each receiver, with different names for --consumer.',
    });
  }
  if (webhook !== undefined) {
    checkAddress('--webhook', webhook, ['http:', 'https:'], allowPlainText);
    const { WebhookSink } = await import('./webhook-sink.ts');
    const secrets = readText(context, required('--webhook', '--secret-file', secretFile));
    return new WebhookSink({ url: webhook, secrets, clock: context.runtime.clock });
  }
  if (nats !== undefined) {
    checkAddress('--nats', nats, ['nats:', 'tls:'], allowPlainText);
    const { NatsSink } = await import('./nats-sink.ts');
    return await NatsSink.open({
      url: nats,
      stream: required('--nats', '--stream', stream),
      subject: subject ?? `quorate.${database}`,
      credentials: natsCredentials === undefined ? undefined : readText(context, natsCredentials),
    });
  }
  return undefined;
}

/** @throws QuorateError INVALID_ARGUMENT if an option lacks another one that it needs */
export function required<T>(flag: string, needed: string, value: T | undefined): T {
  if (value === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${flag} needs ${needed}`, { hint: 'See quorate changes --help' });
  }
  return value;
}

/** @param protocols the first one is not encrypted */
function checkAddress(flag: string, text: string, protocols: readonly string[], allowPlainText: boolean): void {
  const url = URL.parse(text);
  if (url === null || !protocols.includes(url.protocol) || url.username !== '' || url.password !== '') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid address for ${flag}`, {
      hint: `Use ${protocols.map((protocol) => `${protocol}//HOST`).join(' or ')}, without a password.`,
    });
  }
  if (url.protocol === protocols[0]) {
    requireEncryption(url, { allowPlainText, remedy: `Use ${protocols[1]}// for ${flag}` });
  }
}
