import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { Login } from './authenticator.ts';

/** Milliseconds for which a code is valid. */
const codeTtlMs = 5 * 60_000;

/** Maximum number of unused codes of a user; the oldest is dropped. */
const maxCodesPerUser = 10;

/** Size in bytes of a code: too many to guess one. */
const codeBytes = 24;

interface UnusedCode {
  readonly user: string;
  readonly login: Login;
  readonly expiresAtMs: number;
}

/**
 * Single-use codes that are exchanged for a token. Login links contain a code instead of the token, so that a link in a browser's history
 * is worthless once it was used.
 */
export class LoginCodes {
  readonly #runtime: Pick<Runtime, 'clock' | 'random'>;
  /** By code, oldest first. */
  readonly #unusedCodes = new Map<string, UnusedCode>();

  constructor(runtime: Pick<Runtime, 'clock' | 'random'>) {
    this.#runtime = runtime;
  }

  create(user: string, login: Login): { readonly code: string; readonly expiresAtMs: number } {
    const { clock, random } = this.#runtime;
    this.#dropExpired();
    const codesOfUser = [...this.#unusedCodes].filter(([, unused]) => unused.user === user);
    for (const [code] of codesOfUser.slice(0, Math.max(0, codesOfUser.length + 1 - maxCodesPerUser))) {
      this.#unusedCodes.delete(code);
    }
    const code = Buffer.from(random.bytes(codeBytes)).toString('base64url');
    const expiresAtMs = Math.floor(clock.nowMs()) + codeTtlMs;
    this.#unusedCodes.set(code, { user, login, expiresAtMs });
    return { code, expiresAtMs };
  }

  /** Returns the token of a code and its user once; undefined for unknown, used and expired codes. */
  redeem(code: string): Pick<UnusedCode, 'user' | 'login'> | undefined {
    this.#dropExpired();
    const found = this.#unusedCodes.get(code);
    this.#unusedCodes.delete(code);
    return found;
  }

  #dropExpired(): void {
    const nowMs = this.#runtime.clock.nowMs();
    for (const [code, { expiresAtMs }] of this.#unusedCodes) {
      if (expiresAtMs <= nowMs) {
        this.#unusedCodes.delete(code);
      }
    }
  }
}

export function throwInvalidLoginCode(): never {
  throw new QuorateError('UNAUTHENTICATED', 'this login link has been used or has expired', {
    hint: 'Get a new one with: quorate dashboard',
  });
}
