import { createPrivateKey, X509Certificate } from 'node:crypto';
import net from 'node:net';
import path from 'node:path';
import type { OptionValues, tlsOptions } from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { asciiName, clockSkewMs, issueCertificate, isValidCommonName, localNames } from './certificate-authority.ts';

/** How long the first certificate of a server is valid, in milliseconds. Later ones are valid for as long as the one before. */
const firstTtlMs = 365 * 24 * 60 * 60 * 1000;

/** A certificate is renewed when less than this share of its time is left. */
const renewedShare = 1 / 3;

type CertificateSettings = Pick<OptionValues<typeof tlsOptions>, 'tlsCert' | 'tlsKey' | 'tlsCa' | 'tlsCaKey'>;

interface RenewalPaths {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
  readonly caKey: string;
}

/**
 * Creates or renews the certificate of a server that has the key of its authority: when it is missing, ends soon, lacks a name, is
 * malformed, or comes from another authority. Its private key stays, so that both files match at any moment.
 * @param names host names and IP addresses of the server
 * @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, DISK_FULL, IO_ERROR
 */
export async function renewCertificate(
  { files, clock, logger }: Pick<Runtime, 'files' | 'clock' | 'logger'>,
  settings: CertificateSettings,
  names: readonly string[],
): Promise<void> {
  const paths = renewalPaths(settings);
  if (paths === undefined) {
    return;
  }
  const read = (file: string) => Buffer.from(files.readFileSync(file)).toString();
  const nowMs = clock.nowMs();
  const authority = { certificate: read(paths.ca), privateKey: read(paths.caKey) };
  const issuer = parsed(paths.ca, authority.certificate);
  if (!hasKey(issuer, authority.privateKey)) {
    throw new QuorateError('TLS_FAILED', `${paths.caKey} is not the key of the first certificate in ${paths.ca}`, {
      hint: 'Use the files of one authority, as quorate tls init creates them.',
    });
  }
  const privateKey = files.existsSync(paths.key) ? read(paths.key) : undefined;
  const current = files.existsSync(paths.cert) ? parsedUnlessDamaged(paths.cert, read(paths.cert)) : undefined;
  const missing = [...names.map(asciiName), ...localNames].filter((name) => !(current && isFor(current, name)));
  const ttlMs = current === undefined ? firstTtlMs : lifetimeMs(current);
  const endMs = Math.min(nowMs + ttlMs, issuer.validToDate.getTime());
  const isValid =
    current?.verify(issuer.publicKey) &&
    hasKey(current, privateKey ?? '') &&
    missing.length === 0 &&
    isWellFormed(current) &&
    !endsSoon(current, nowMs, endMs);
  if (isValid) {
    return;
  }
  const all = [...new Set([...missing, ...(current === undefined ? [] : namesOf(current))])];
  const options = { nowMs, ttlMs: endMs - nowMs, privateKey };
  const issued = await issueCertificate(authority, all, options);
  files.makeDirectorySync(path.dirname(paths.cert));
  if (privateKey === undefined) {
    files.writeFileAtomicSync(paths.key, Buffer.from(issued.privateKey), 0o600);
  }
  // With the authority, so that a node that joins can compare it with the fingerprint in its token.
  files.writeFileAtomicSync(paths.cert, Buffer.from(`${issued.certificate}${issuer.toString()}`), 0o644);
  logger.info({ names: all, expiresAtMs: endMs }, 'created a certificate for this server');
}

function hasKey(certificate: X509Certificate, privateKey: string): boolean {
  try {
    return certificate.checkPrivateKey(createPrivateKey(privateKey));
  } catch {
    return false;
  }
}

/** Earlier versions took the common name from a host name, and wrote internationalized names as they were. etcd refuses both. */
function isWellFormed(certificate: X509Certificate): boolean {
  const commonName: unknown = certificate.toLegacyObject().subject?.CN ?? '';
  return (commonName === '' || isValidCommonName(String(commonName))) && !alternativeNames(certificate).some(isEscaped);
}

function isFor(certificate: X509Certificate, name: string): boolean {
  return (net.isIP(name) === 0 ? certificate.checkHost(name) : certificate.checkIP(name)) !== undefined;
}

function renewalPaths({ tlsCert, tlsKey, tlsCa, tlsCaKey }: CertificateSettings): RenewalPaths | undefined {
  if (tlsCaKey === undefined) {
    return undefined;
  }
  if (tlsCert === undefined || tlsKey === undefined || tlsCa === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', '--tls-ca-key needs --tls-ca, --tls-cert and --tls-key', {
      hint: 'The server writes its certificate to the files of --tls-cert and --tls-key.',
    });
  }
  const [cert, key, ca, caKey] = [tlsCert, tlsKey, tlsCa, tlsCaKey].map((file) => path.resolve(file));
  return { cert, key, ca, caKey } as RenewalPaths;
}

/** @throws QuorateError TLS_FAILED */
function parsed(file: string, pem: string): X509Certificate {
  try {
    return new X509Certificate(pem);
  } catch (cause) {
    const message = `no certificate in ${file}: ${(cause as Error).message}`;
    throw new QuorateError('TLS_FAILED', message, { cause, hint: 'Use a PEM file.' });
  }
}

/** Earlier versions wrote unreadable certificates for names beyond Latin-1. A file with other content is a mistake. @throws QuorateError TLS_FAILED */
function parsedUnlessDamaged(file: string, pem: string): X509Certificate | undefined {
  try {
    return parsed(file, pem);
  } catch (error) {
    if (pem.startsWith('-----BEGIN CERTIFICATE-----')) {
      return undefined;
    }
    throw error;
  }
}

/** Whether it is time to renew a certificate, and the new one would be valid for longer. */
function endsSoon(certificate: X509Certificate, nowMs: number, newEndMs: number): boolean {
  const endMs = certificate.validToDate.getTime();
  return endMs - nowMs < lifetimeMs(certificate) * renewedShare && newEndMs > endMs;
}

function lifetimeMs({ validFromDate, validToDate }: X509Certificate): number {
  return Math.max(0, validToDate.getTime() - validFromDate.getTime() - clockSkewMs);
}

/** The names that a renewed certificate keeps. */
function namesOf(certificate: X509Certificate): string[] {
  return alternativeNames(certificate).filter((name) => !isEscaped(name));
}

/** Node.js shows a name with characters that no host name has as a JSON string with escape sequences. */
function isEscaped(name: string): boolean {
  return name.startsWith('"') && name.includes('\\u');
}

/** Host names and IP addresses, as in `DNS:one.example, IP Address:10.0.0.1`. */
function alternativeNames({ subjectAltName = '' }: X509Certificate): string[] {
  return subjectAltName.split(', ').map((name) => name.replace(/^(DNS|IP Address):/, ''));
}
