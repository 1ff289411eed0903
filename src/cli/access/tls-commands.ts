import net from 'node:net';
import path from 'node:path';
import type { Command } from 'commander';
import { defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import {
  CertificateFolder,
  type CertificatePair,
  createAuthority,
  issueCertificate,
  localNames,
} from '../../tls/interface.ts';
import { outputOptions } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';

const day = 24 * 60 * 60 * 1000;
const maxTtlMs = 100 * 365 * day;

/** Host names, which may begin with a wildcard (RFC 6125, section 6.4.3). */
const hostName = /^(\*\.)?[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})$/;

const commonOptions = defineOptions('Certificates', {
  dir: option.path(
    { placeholder: 'DIR', default: './tls' },
    'Directory of the certificate authority (ca.crt and ca.key).',
  ),
  names: option.string(
    { placeholder: 'LIST' },
    'Host names and IP addresses of the node, comma-separated; localhost is always included.',
  ),
  ttlMs: option.duration({ default: 365 * day, min: 60_000, max: maxTtlMs }, 'How long the node certificate is valid.'),
});

const initOptions = {
  ...commonOptions,
  ...defineOptions('Certificates', {
    caTtlMs: option.duration(
      { default: 3_650 * day, min: 60_000, max: maxTtlMs },
      'How long the CA certificate is valid.',
    ),
  }),
  ...outputOptions,
} as const;

const joinOptions = {
  ...commonOptions,
  ...defineOptions('Certificates', {
    out: option.path({ placeholder: 'DIR' }, 'Output directory for ca.crt, node.crt and node.key.'),
    renew: option.boolean({ default: false }, 'Replace an existing certificate.'),
  }),
  ...outputOptions,
} as const;

export function addTlsCommands(program: Command, context: CommandContext): void {
  const group = program.command('tls').description('Create TLS certificates for a cluster.');
  addInit(group, context);
  addJoin(group, context);
}

function addInit(group: Command, context: CommandContext): void {
  const command = group
    .command('init')
    .description('Create a certificate authority and the certificate of the first node.');
  describe(command, initOptions, ['tls init', 'tls init --dir ./tls --names 10.0.0.5,first.example']).action(
    async () => {
      const { json, caTtlMs, ...values } = context.parse(command, initOptions).values;
      const files = new CertificateFolder(context.runtime.files, values.dir);
      files.requireAbsent(['ca.crt', 'ca.key', 'node.crt', 'node.key']);
      const nowMs = context.runtime.clock.nowMs();
      const authority = await createAuthority({ commonName: 'Quorate cluster authority', nowMs, ttlMs: caTtlMs });
      const node = await nodeCertificate(authority, values, nowMs);
      files.write('ca', authority);
      files.write('node', node);
      report(context, json, files.path, nowMs + values.ttlMs);
    },
  );
}

function addJoin(group: Command, context: CommandContext): void {
  const command = group
    .command('join')
    .description('Create the certificate of another node. Needs the certificate authority, but no running server.');
  describe(command, joinOptions, [
    'tls join --dir ./tls --out ./second-tls --names 10.0.0.6',
    'tls join --dir ./tls --out ./tls --names 10.0.0.5 --renew',
  ]).action(async () => {
    const { json, out, renew, ...values } = context.parse(command, joinOptions).values;
    if (out === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', '--out is missing', {
        hint: 'Use --out DIR for the new files, then copy them to the other node.',
      });
    }
    const authority = new CertificateFolder(context.runtime.files, values.dir).readAuthority();
    const files = new CertificateFolder(context.runtime.files, out);
    if (!renew) {
      files.requireAbsent(['node.crt', 'node.key']);
    }
    const nowMs = context.runtime.clock.nowMs();
    const node = await nodeCertificate(authority, values, nowMs);
    files.writeCertificate('ca', authority);
    files.write('node', node);
    report(context, json, files.path, nowMs + values.ttlMs);
  });
}

async function nodeCertificate(
  authority: CertificatePair,
  { names, ttlMs }: Pick<OptionValues<typeof commonOptions>, 'names' | 'ttlMs'>,
  nowMs: number,
): Promise<CertificatePair> {
  const given = (names ?? '').split(',').flatMap((name) => (name.trim() === '' ? [] : [name.trim()]));
  const wrong = given.find((name) => net.isIP(name) === 0 && !hostName.test(name));
  if (wrong !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid host name or IP address: ${JSON.stringify(wrong)}`, {
      hint: 'Use --names without ports, such as 10.0.0.5,first.example.',
    });
  }
  const all = [...new Set([...given, ...localNames])];
  return await issueCertificate(authority, all, { nowMs, ttlMs });
}

function report(context: CommandContext, json: boolean, folder: string, expiresAtMs: number): void {
  const files = ['cert', 'key', 'ca'].map((name) => [
    name,
    path.join(folder, fileNames[name as keyof typeof fileNames]),
  ]);
  const flags = files.map(([name, file]) => `--tls-${name} ${file}`).join(' ');
  const expiresAt = isoTime(expiresAtMs);
  context.print(json, { ...Object.fromEntries(files), expiresAt }, () => {
    return `valid until ${expiresAt}; start the node with: quorate server ${flags}\n`;
  });
}

const fileNames = { cert: 'node.crt', key: 'node.key', ca: 'ca.crt' } as const;
