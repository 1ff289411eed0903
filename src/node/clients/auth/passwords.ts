/**
 * Hashes and verifies passwords with scrypt, caches successful checks, and remembers which administrator password the options had at the
 * last start.
 */
import { createHmac, scrypt, timingSafeEqual } from 'node:crypto';
import { BoundedCache, type FileSystem, type Random } from '../../../runtime/interface.ts';

/**
 * Cost of new hashes: 32 MiB and about 180 ms each (OWASP Password Storage Cheat Sheet, scrypt). Argon2 in node:crypto is
 * missing in Node builds with an older OpenSSL.
 */
const newHashCost = { log2N: 15, r: 8, p: 3 };

/** Memory limit in bytes for verifying stored hashes. */
const maxMemoryBytes = 256 * 1024 * 1024;

/** Maximum length of a password in characters, which limits the time for hashing it. */
export const maxPasswordLength = 1_024;

const saltBytes = 16;
const keyBytes = 32;

interface ScryptCost {
  readonly log2N: number;
  readonly r: number;
  readonly p: number;
}

function deriveKey(password: string, salt: Uint8Array, { log2N, r, p }: ScryptCost): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    // NFKC makes a password independent of the keyboard it is typed on.
    scrypt(password.normalize('NFKC'), salt, keyBytes, { N: 2 ** log2N, r, p, maxmem: maxMemoryBytes }, (error, key) =>
      error === null ? resolve(key) : reject(error),
    );
  });
}

/** Hashes a password for storage: `scrypt$log2N$r$p$salt$key`, the last two in base64. */
export async function hashPassword(password: string, randomBytes: (size: number) => Uint8Array): Promise<string> {
  const salt = Buffer.from(randomBytes(saltBytes));
  return encodeHash(salt, await deriveKey(password, salt, newHashCost));
}

/** A hash that matches no password. Comparing with it takes as long as with a real one. */
export function decoyHash(randomBytes: (size: number) => Uint8Array): string {
  return encodeHash(Buffer.from(randomBytes(saltBytes)), Buffer.from(randomBytes(keyBytes)));
}

function encodeHash(salt: Buffer, key: Buffer): string {
  return [
    'scrypt',
    newHashCost.log2N,
    newHashCost.r,
    newHashCost.p,
    salt.toString('base64'),
    key.toString('base64'),
  ].join('$');
}

/** Whether a password matches a stored hash. Compares in constant time. */
export async function verifyPassword(password: string, stored: string): Promise<boolean> {
  const { scheme, cost, salt, key } = decodeHash(stored);
  if (scheme !== 'scrypt' || password.length > maxPasswordLength) {
    return false;
  }
  const actual = await deriveKey(password, salt, cost);
  if (cost.log2N === newHashCost.log2N && cost.p < newHashCost.p) {
    // An older hash must take as long as the decoy, or the response time would reveal that its user exists.
    await deriveKey(password, salt, { ...cost, p: newHashCost.p - cost.p });
  }
  return key.length === actual.length && timingSafeEqual(key, actual);
}

/** Whether a new hash would be stronger than a stored one, and weaker in no parameter. */
export function needsRehash(stored: string): boolean {
  const { scheme, cost } = decodeHash(stored);
  const gains = [newHashCost.log2N - cost.log2N, newHashCost.r - cost.r, newHashCost.p - cost.p];
  return scheme === 'scrypt' && gains.every((gain) => gain >= 0) && gains.some((gain) => gain > 0);
}

function decodeHash(stored: string) {
  const [scheme, log2N, r, p, salt = '', key = ''] = stored.split('$');
  const cost: ScryptCost = { log2N: Number(log2N), r: Number(r), p: Number(p) };
  return { scheme, cost, salt: Buffer.from(salt, 'base64'), key: Buffer.from(key, 'base64') };
}

/**
 * Remembers the administrator password that was last set in the options, as a hash. Restarting with the same options therefore
 * does not restore an old password, while changed options still set a new one.
 */
export class AppliedAdminPassword {
  readonly #path: string;
  readonly #files: FileSystem;

  constructor(path: string, files: FileSystem) {
    this.#path = path;
    this.#files = files;
  }

  /** Whether a password was ever remembered. False in a data folder of an earlier version. */
  get isRemembered(): boolean {
    return this.#files.existsSync(this.#path);
  }

  async matches(password: string): Promise<boolean> {
    return this.isRemembered && (await verifyPassword(password, this.read()));
  }

  /** @param passwordHash empty for none @throws QuorateError IO_ERROR, DISK_FULL */
  remember(passwordHash: string): void {
    if (!this.isRemembered || this.read() !== passwordHash) {
      this.#files.writeFileAtomicSync(this.#path, Buffer.from(passwordHash), 0o600);
    }
  }

  /** The remembered hash. @throws QuorateError IO_ERROR if there is none */
  read(): string {
    return Buffer.from(this.#files.readFileSync(this.#path)).toString();
  }
}

/** Maximum number of remembered passwords. */
const maxCachedPasswords = 10_000;

/** Hashes and verifies passwords. An LRU cache of verified ones lets the next login with the same password skip the slow hash. */
export class PasswordCache {
  readonly #random: Random;
  readonly #key: Uint8Array;
  /** A keyed digest of the password, by its hash. */
  readonly #digests = new BoundedCache<string, string>(maxCachedPasswords);

  constructor(random: Random) {
    this.#random = random;
    this.#key = random.bytes(keyBytes);
  }

  async hash(password: string): Promise<string> {
    const hash = await hashPassword(password, (size) => this.#random.bytes(size));
    this.#remember(password, hash);
    return hash;
  }

  async verify(password: string, hash: string): Promise<boolean> {
    const isCached = this.#digests.get(hash) === this.#digestOf(password);
    if (!isCached && !(await verifyPassword(password, hash))) {
      return false;
    }
    this.#remember(password, hash);
    return true;
  }

  #digestOf(password: string): string {
    // Longer passwords are always wrong, so the rest need not be hashed.
    const text = password.slice(0, maxPasswordLength + 1);
    return createHmac('sha256', this.#key).update(text).digest('base64');
  }

  #remember(password: string, hash: string): void {
    this.#digests.setNewest(hash, this.#digestOf(password));
  }
}
