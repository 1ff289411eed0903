import { once } from 'node:events';
import http from 'node:http';

const keptBytes = 2_000;

/** A consumer of a change stream that only looks for a text in it, so that transactions of any size need no memory here. */
export class ChangeTail implements Disposable {
  readonly #response: http.IncomingMessage;
  #wanted: { readonly text: string; readonly found: PromiseWithResolvers<void> } | undefined;
  /** The end of what has arrived. */
  #latest: Buffer = Buffer.alloc(0);

  private constructor(response: http.IncomingMessage) {
    this.#response = response;
    response.on('data', (bytes: Buffer) => this.#onData(bytes));
    response.on('error', () => {});
    response.on('close', () => this.#wanted?.found.reject(this.#endError));
  }

  static async open(url: string, token: string): Promise<ChangeTail> {
    const [response] = await once(http.get(url, { headers: { authorization: `Bearer ${token}` } }), 'response');
    return new ChangeTail(response as http.IncomingMessage);
  }

  get #endError(): Error {
    return new Error(`the change stream has ended: ${this.#latest}`);
  }

  #onData(bytes: Buffer): void {
    this.#latest = Buffer.concat([this.#latest, bytes.subarray(-keptBytes)]).subarray(-keptBytes);
    if (this.#wanted !== undefined && this.#latest.includes(this.#wanted.text)) {
      this.#wanted.found.resolve();
    }
  }

  /** Resolves when a short text arrives in the last change of the stream. */
  waitFor(text: string): Promise<void> {
    this.#wanted = { text, found: Promise.withResolvers() };
    return this.#response.closed ? Promise.reject(this.#endError) : this.#wanted.found.promise;
  }

  [Symbol.dispose](): void {
    this.#response.destroy();
  }
}
