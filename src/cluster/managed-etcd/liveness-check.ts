/** The health probe with which a node detects that its etcd child process hangs. "Member" here means a server of the etcd cluster. */
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { socketSecurity } from '../../tls/interface.ts';
import type { LivenessResult } from './etcd-process.ts';
import { listeningHost, type ManagedEtcdOptions, securityOf, urlOf } from './member-options.ts';

/** Milliseconds for the process to say that it is alive. */
const answerTimeoutMs = 1_000;

/** Asks the etcd process of this node for its version at the port for members, which also answers while there is no majority. */
export class LivenessCheck implements Disposable {
  readonly #options: ManagedEtcdOptions;
  readonly #onAnswer: (answer: string) => void;
  /** Keeps the connection: a TLS handshake for each check would be a large part of an idle node's work. */
  #agent: https.Agent | undefined;

  constructor(options: ManagedEtcdOptions, onAnswer: (answer: string) => void) {
    this.#options = options;
    this.#onAnswer = onAnswer;
  }

  run(): Promise<LivenessResult> {
    const { host, peerPort } = this.#options;
    return new Promise((resolve) => {
      try {
        this.#agent ??= new https.Agent({ ...socketSecurity(host, securityOf(this.#options)), keepAlive: true });
        const options = { timeout: answerTimeoutMs, agent: this.#agent };
        // The advertised address may lead elsewhere.
        const local = listeningHost(host) === host ? host : '127.0.0.1';
        const request = https.get(`${urlOf(local, peerPort)}/version`, options, (response) => {
          // A response that breaks off still shows that the process is alive.
          text(response)
            .then(this.#onAnswer)
            .catch(() => {});
          resolve('answers');
        });
        request.on('timeout', () => {
          resolve('silent');
          request.destroy();
        });
        // Any error but a refused connection, such as a rejected certificate, also counts as an answer of the process.
        request.on('error', ({ code }: NodeJS.ErrnoException) =>
          resolve(code === 'ECONNREFUSED' ? 'closed' : 'answers'),
        );
      } catch {
        // The files of the certificate cannot be read now.
        resolve('closed');
      }
    });
  }

  [Symbol.dispose](): void {
    this.#agent?.destroy();
  }
}
