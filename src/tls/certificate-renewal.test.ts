import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import forge from 'node-forge';
import { createNodeRuntime } from '../runtime/interface.ts';
import { createAuthority } from './certificate-authority.ts';
import { CertificateFolder } from './certificate-folder.ts';
import { renewCertificate } from './certificate-renewal.ts';

const day = 24 * 60 * 60 * 1000;

/** A server with the key of its authority, at a time that the test sets. */
class Renewed {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-renewal-'));
  readonly #runtime = createNodeRuntime();
  nowMs = Date.now();

  constructor(t: TestContext) {
    t.after(() => rmSync(this.folder, { recursive: true }));
  }

  async newAuthority(ttlMs = 3_650 * day): Promise<void> {
    const authority = await createAuthority({ commonName: 'authority', nowMs: this.nowMs, ttlMs });
    new CertificateFolder(this.#runtime.files, this.folder).write('ca', authority);
  }

  async renew(...names: string[]): Promise<X509Certificate> {
    const clock = { nowMs: () => this.nowMs, monotonicMs: () => 0 };
    const [tlsCa, tlsCaKey, tlsCert, tlsKey] = ['ca.crt', 'ca.key', 'node.crt', 'node.key'].map((name) =>
      path.join(this.folder, name),
    );
    await renewCertificate({ ...this.#runtime, clock }, { tlsCa, tlsCaKey, tlsCert, tlsKey }, names);
    return new X509Certificate(this.read('node.crt'));
  }

  /** Signs the certificate again with a name as it is, in the subject or as one more alternative name. */
  putRawName(name: string, place: 'subject' | 'alternative'): void {
    const certificate = forge.pki.certificateFromPem(this.read('node.crt'));
    if (place === 'subject') {
      certificate.setSubject([{ name: 'commonName', value: name }]);
    } else {
      const { altNames } = certificate.getExtension('subjectAltName') as { altNames: object[] };
      certificate.setExtensions([{ name: 'subjectAltName', altNames: [...altNames, { type: 2, value: name }] }]);
    }
    certificate.sign(forge.pki.privateKeyFromPem(this.read('ca.key')), forge.md.sha256.create());
    writeFileSync(path.join(this.folder, 'node.crt'), forge.pki.certificateToPem(certificate));
  }

  read(name: string): string {
    return readFileSync(path.join(this.folder, name), 'utf8');
  }
}

test('a certificate is renewed before it ends, for the same names and with the same key', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority();
  const first = await server.renew('10.0.0.1', 'one.example');
  const key = server.read('node.key');
  server.nowMs += 200 * day;
  assert.equal((await server.renew()).fingerprint256, first.fingerprint256);
  server.nowMs += 50 * day;
  const second = await server.renew();
  assert.ok(second.validToDate.getTime() > first.validToDate.getTime() + 200 * day);
  assert.equal(server.read('node.key'), key);
  for (const certificate of [first, second]) {
    assert.ok(certificate.checkIP('10.0.0.1') && certificate.checkIP('::1') && certificate.checkHost('one.example'));
  }
});

test('a server gets another certificate for a new address, and from a new authority', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority();
  await server.renew('10.0.0.1');
  const moved = await server.renew('2001:db8::5');
  assert.ok(moved.checkIP('2001:db8::5'));
  assert.equal((await server.renew('2001:db8::5')).fingerprint256, moved.fingerprint256);
  await server.newAuthority();
  const replaced = await server.renew('2001:db8::5');
  assert.ok(replaced.verify(new X509Certificate(server.read('ca.crt')).publicKey));
});

test('a certificate does not outlive its authority, and is not renewed again and again at its end', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority(30 * day);
  const only = await server.renew();
  assert.equal(only.validTo, new X509Certificate(server.read('ca.crt')).validTo);
  server.nowMs += 29 * day;
  assert.equal((await server.renew()).fingerprint256, only.fingerprint256);
});

test('the key of another authority is refused', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority();
  const certificate = server.read('ca.crt');
  await server.newAuthority();
  writeFileSync(path.join(server.folder, 'ca.crt'), certificate);
  await assert.rejects(server.renew(), { code: 'TLS_FAILED' });
});

const unusualNames = ['shop_db', `${'a'.repeat(60)}.example`, '*.shop.example', 'bücher.example', '商店.example'];

test('any host name is an alternative name in ASCII, and never the subject', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority();
  await server.renew('10.0.0.1');
  for (const name of unusualNames) {
    const certificate = await server.renew(name);
    assert.equal(certificate.subject, 'CN=Quorate node');
    assert.ok(certificate.checkHost(new URL(`https://${name.replace('*', 'www')}`).hostname), name);
    assert.equal((await server.renew(name)).fingerprint256, certificate.fingerprint256, name);
  }
  await assert.rejects(server.renew('no bücher'), { code: 'INVALID_ARGUMENT' });
});

test('a certificate that etcd would refuse is replaced, and one with a host name that fits stays', async (t) => {
  const server = new Renewed(t);
  await server.newAuthority();
  await server.renew('10.0.0.1');
  for (const name of unusualNames) {
    server.putRawName(name, 'subject');
    assert.equal((await server.renew('10.0.0.1')).subject, 'CN=Quorate node', name);
  }
  for (const name of ['bücher.example', '商店.example']) {
    server.putRawName(name, 'alternative');
    const replaced = await server.renew('10.0.0.1');
    assert.doesNotMatch(replaced.subjectAltName ?? '', /example/);
    assert.ok(replaced.checkIP('10.0.0.1'));
  }
  server.putRawName('one.example', 'subject');
  assert.equal((await server.renew('10.0.0.1')).subject, 'CN=one.example');
});
