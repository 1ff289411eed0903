/**
 * TLS between the nodes of a bucket without any setup. The coordinator has a certificate authority, with which each node issues and renews
 * its own certificate. The cluster secret encrypts its key, so the bucket alone is of no use if that secret is kept elsewhere.
 */
import { createHash, createPrivateKey } from 'node:crypto';
import path from 'node:path';
import * as v from 'valibot';
import type { CoordinatorClient } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import {
  CertificateFolder,
  type CertificatePair,
  createAuthority,
  isLoopback,
  type ServerCertificate,
  type TlsSettings,
} from '../../../tls/interface.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';

/** Each cluster secret has an authority of its own below this key, so a node with a wrong secret cannot replace that of the others. */
const keyPrefix = 'authorities/';

/** Nobody watches this authority, so it must not expire while the prefix is in use. A new cluster secret replaces it. */
const authorityTtlMs = 100 * 365 * 24 * 60 * 60 * 1000;

const storedSchema = v.pipe(v.string(), v.parseJson(), v.object({ certificate: v.string(), privateKey: v.string() }));

/** Whether a node of a bucket has made no choice about TLS, and does not listen only on its own machine. */
export function usesSharedAuthority({ tls, host }: NodeOptions): boolean {
  const hasChosen = [tls.tlsCert, tls.tlsKey, tls.tlsCaKey].some((file) => file !== undefined) || tls.allowPlainText;
  return !hasChosen && (host === undefined || !isLoopback(host));
}

/** The copy of the authority in the data folder of a node. */
export class SharedAuthority {
  readonly #coordinator: CoordinatorClient;
  readonly #runtime: Runtime;
  readonly #options: NodeOptions;
  readonly #folder: CertificateFolder;
  /** An authority that the bucket does not have yet. */
  #proposed: CertificatePair | undefined;

  private constructor(coordinator: CoordinatorClient, options: NodeOptions, runtime: Runtime) {
    this.#coordinator = coordinator;
    this.#runtime = runtime;
    this.#options = options;
    this.#folder = new CertificateFolder(runtime.files, path.join(options.directory, 'bucket-tls'));
  }

  /**
   * Copies the authority of the bucket, or makes one for `publish`. This stores nothing in the bucket, because the start may still be refused.
   * @param secret resolves to undefined if the bucket has none yet
   * @returns undefined if the node needs none. One without a port only follows nodes that have made one.
   * @throws QuorateError COORDINATOR_UNAVAILABLE, TLS_FAILED, IO_ERROR
   */
  static async open(
    coordinator: CoordinatorClient,
    options: NodeOptions,
    secret: Promise<string | undefined>,
    runtime: Runtime,
  ): Promise<SharedAuthority | undefined> {
    if (!usesSharedAuthority(options)) {
      return undefined;
    }
    // Reads that wait together share their requests.
    const [known, keys] = await Promise.all([secret, coordinator.keys(keyPrefix)]);
    const authority = new SharedAuthority(coordinator, options, runtime);
    if (known !== undefined && keys.includes(keyOf(known))) {
      authority.#keep(await authority.#read(known));
    } else if (options.host !== undefined) {
      const nowMs = runtime.clock.nowMs();
      authority.#proposed = await createAuthority({ commonName: 'Quorate bucket', nowMs, ttlMs: authorityTtlMs });
      authority.#keep(authority.#proposed);
    } else {
      return undefined;
    }
    return authority;
  }

  /** The TLS options of the node, with which it creates its certificate. */
  get settings(): TlsSettings {
    const { tls, host, cluster } = this.#options;
    const file = (name: string) => path.join(this.#folder.path, name);
    const names = [tls.tlsNames, cluster?.advertiseAddress ?? host].filter((name) => name !== undefined);
    return {
      ...tls,
      tlsCa: file('ca.crt'),
      tlsCaKey: file('ca.key'),
      tlsCert: file('node.crt'),
      tlsKey: file('node.key'),
      tlsNames: names.join(','),
    };
  }

  /**
   * Stores a new authority, or changes to that of a faster node. Call this before the node tells others its address.
   * @throws QuorateError COORDINATOR_UNAVAILABLE, TLS_FAILED, IO_ERROR
   */
  async publish(secret: string, certificate: ServerCertificate | undefined): Promise<void> {
    if (this.#proposed === undefined) {
      return;
    }
    const encoding = { type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: secret } as const;
    const privateKey = createPrivateKey(this.#proposed.privateKey).export(encoding);
    const key = keyOf(secret);
    const value = JSON.stringify({ certificate: this.#proposed.certificate, privateKey });
    const { done } = await this.#coordinator.commit([{ key, changedRevision: 0 }], [{ key, value }]);
    if (!done) {
      this.#keep(await this.#read(secret));
      await certificate?.refresh();
    }
  }

  async #read(secret: string): Promise<CertificatePair> {
    const entry = await this.#coordinator.get(keyOf(secret));
    try {
      const { certificate, privateKey } = v.parse(storedSchema, entry?.value);
      const key = createPrivateKey({ key: privateKey, passphrase: secret });
      return { certificate, privateKey: key.export({ type: 'pkcs8', format: 'pem' }).toString() };
    } catch (cause) {
      throw new QuorateError('TLS_FAILED', 'the certificate authority in the bucket is unreadable', {
        cause,
        hint: 'Give all nodes a new --cluster-secret-file, which replaces it.',
      });
    }
  }

  /** The node goes on trusting the authorities of `--tls-ca`, for example those of its upstreams. */
  #keep({ certificate, privateKey }: CertificatePair): void {
    const { tlsCa } = this.#options.tls;
    const others = tlsCa === undefined ? '' : Buffer.from(this.#runtime.files.readFileSync(tlsCa)).toString();
    this.#folder.write('ca', { certificate: certificate + others, privateKey });
  }
}

function keyOf(secret: string): string {
  return keyPrefix + createHash('sha256').update(`authority:${secret}`).digest('hex').slice(0, 16);
}
