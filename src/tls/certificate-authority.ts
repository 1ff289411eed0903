import { createHash, createPublicKey, generateKeyPair, randomBytes, X509Certificate } from 'node:crypto';
import net from 'node:net';
import { domainToASCII } from 'node:url';
import { promisify } from 'node:util';
import type { pki } from 'node-forge';
import { QuorateError } from '../errors/interface.ts';

/** A certificate and its private key, both PEM. */
export interface CertificatePair {
  readonly certificate: string;
  readonly privateKey: string;
}

export interface CertificateOptions {
  /** Subject of the certificate, for which `isValidCommonName` holds. Default: the same for all nodes. */
  readonly commonName?: string | undefined;
  /** Milliseconds since 1970. The certificate is valid from an hour earlier, in case other clocks are slow. */
  readonly nowMs: number;
  readonly ttlMs: number;
  /** Private key to keep (PEM), for a renewal. Default: a new one. */
  readonly privateKey?: string | undefined;
}

/** Names for connections from a node to itself, and from commands on its machine. */
export const localNames: readonly string[] = ['localhost', '127.0.0.1', '::1'];

/** Clients look for the host among the alternative names (RFC 9525), so the subject need not name it. Many host names would not fit. */
const nodeCommonName = 'Quorate node';

/**
 * Whether a common name is a PrintableString of at most 64 characters (RFC 5280), as which it is encoded. Go, and therefore etcd,
 * refuses a certificate with other characters in it.
 */
export function isValidCommonName(name: string): boolean {
  return /^[A-Za-z0-9 '()+,./:=?-]{1,64}$/.test(name);
}

/** A host name as certificates and DNS have it: an internationalized one in Punycode. @throws QuorateError INVALID_ARGUMENT */
export function asciiName(name: string): string {
  const ascii = /^[ -~]*$/.test(name) ? name : domainToASCII(name);
  if (ascii === '') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid host name: ${JSON.stringify(name)}`, {
      hint: 'Use host names or IP addresses, such as 10.0.0.5,first.example.',
    });
  }
  return ascii;
}

/** As strong as AES-128 (NIST SP 800-57 part 1), for the ten years that an authority is valid. */
const authorityKeyBits = 3072;
const nodeKeyBits = 2048;

/** RFC 5280 allows up to 20 bytes. The first byte is 1, which keeps the number positive and its length constant. */
const serialBytes = 16;
export const clockSkewMs = 60 * 60 * 1000;

/** Creates a certificate authority that signs certificates of nodes, but not of other authorities. */
export async function createAuthority(options: CertificateOptions): Promise<CertificatePair> {
  return await makeCertificate(authorityKeyBits, options, undefined, [
    { name: 'basicConstraints', cA: true, pathLenConstraint: 0, critical: true },
    { name: 'keyUsage', keyCertSign: true, cRLSign: true, critical: true },
    { name: 'subjectKeyIdentifier' },
  ]);
}

/**
 * Creates the certificate of a node, for use as a server and as a client.
 * @param names host names and IP addresses of the node
 */
export async function issueCertificate(
  authority: CertificatePair,
  names: readonly string[],
  options: CertificateOptions,
): Promise<CertificatePair> {
  const dnsName = 2;
  const ipAddress = 7;
  const altNames = names.map((name) =>
    net.isIP(name) === 0 ? { type: dnsName, value: asciiName(name) } : { type: ipAddress, ip: name },
  );
  return await makeCertificate(nodeKeyBits, options, authority, [
    { name: 'basicConstraints', cA: false, critical: true },
    { name: 'keyUsage', digitalSignature: true, keyEncipherment: true, critical: true },
    { name: 'extKeyUsage', serverAuth: true, clientAuth: true },
    { name: 'subjectAltName', altNames },
  ]);
}

async function makeCertificate(
  bits: number,
  { commonName = nodeCommonName, nowMs, ttlMs, privateKey }: CertificateOptions,
  authority: CertificatePair | undefined,
  extensions: object[],
): Promise<CertificatePair> {
  // Loaded here because few processes need it.
  const { default: forge } = await import('node-forge');
  const keys = privateKey === undefined ? await newKeys(bits) : keysOf(privateKey);
  const ownKey = forge.pki.privateKeyFromPem(keys.privateKey);
  const issuer = authority && forge.pki.certificateFromPem(authority.certificate);
  const certificate: pki.Certificate = forge.pki.createCertificate();
  certificate.publicKey = forge.pki.publicKeyFromPem(keys.publicKey);
  certificate.serialNumber = `01${randomBytes(serialBytes - 1).toString('hex')}`;
  certificate.validity.notBefore = dateOf(nowMs - clockSkewMs);
  certificate.validity.notAfter = dateOf(nowMs + ttlMs);
  const subject = [{ name: 'commonName', value: commonName }];
  certificate.setSubject(subject);
  certificate.setIssuer(issuer?.subject.attributes ?? subject);
  const issuerKeyId = issuer?.generateSubjectKeyIdentifier().getBytes();
  const ofIssuer = issuerKeyId === undefined ? [] : [{ name: 'authorityKeyIdentifier', keyIdentifier: issuerKeyId }];
  certificate.setExtensions([...extensions, ...ofIssuer]);
  const signingKey = authority === undefined ? ownKey : forge.pki.privateKeyFromPem(authority.privateKey);
  certificate.sign(signingKey, forge.md.sha256.create());
  return { certificate: withUnixLines(forge.pki.certificateToPem(certificate)), privateKey: keys.privateKey };
}

function dateOf(timeMs: number) {
  // biome-ignore lint/style/noRestrictedGlobals: the library wants a date; the time in it is the caller's.
  return new Date(timeMs);
}

async function newKeys(bits: number): Promise<{ publicKey: string; privateKey: string }> {
  return await promisify(generateKeyPair)('rsa', {
    modulusLength: bits,
    publicKeyEncoding: { type: 'spki', format: 'pem' },
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
  });
}

function keysOf(privateKey: string): { publicKey: string; privateKey: string } {
  const publicKey = createPublicKey(privateKey).export({ type: 'spki', format: 'pem' }).toString();
  return { publicKey, privateKey };
}

function withUnixLines(pem: string): string {
  return pem.replaceAll('\r\n', '\n');
}

/** SHA-256 of the first certificate in a PEM file. @throws QuorateError TLS_FAILED */
export function authorityFingerprint(pem: Buffer): Buffer {
  try {
    return createHash('sha256').update(new X509Certificate(pem).raw).digest();
  } catch (cause) {
    throw new QuorateError('TLS_FAILED', `not a certificate: ${(cause as Error).message}`, { cause });
  }
}
