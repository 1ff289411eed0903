/**
 * The Ed25519 keys with which a node signs access tokens, and the signing and verification of those tokens, which are JSON Web Tokens. A
 * node publishes its public keys in `systemdb` so that other nodes accept its tokens.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  sign,
  verify,
} from 'node:crypto';
import * as v from 'valibot';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { Grant } from './permissions.ts';

/** Maximum number of valid keys of a node. */
const maxKeys = 16;

/** The public half of a key. */
export interface PublishedKey {
  /** Thumbprint of the public key (RFC 7638). */
  readonly id: string;
  /** 32 bytes in base64url, as `x` of a JSON Web Key (RFC 8037). */
  readonly publicKey: string;
  readonly createdAtMs: number;
  /** Milliseconds since 1970 until which its tokens are valid; null for the current key. */
  readonly validUntilMs: number | null;
}

const fileSchema = v.object({
  /** The current private key: PKCS #8, DER, base64. */
  privateKey: v.string(),
  keys: v.pipe(
    v.array(
      v.object({
        id: v.string(),
        publicKey: v.string(),
        createdAtMs: v.number(),
        validUntilMs: v.nullable(v.number()),
      }),
    ),
    v.minLength(1),
  ),
});

/**
 * Keys with which a node signs tokens. The private key is in a file that only its owner can read, and never leaves the node.
 * Replicas of `systemdb` get only the public keys.
 */
export class TokenKeys {
  readonly #path: string;
  readonly #runtime: Runtime;
  #privateKey: KeyObject;
  /** Oldest first. */
  #keys: readonly PublishedKey[];
  #publicKeys: ReadonlyMap<string, KeyObject>;

  private constructor(path: string, runtime: Runtime, privateKey: KeyObject, keys: readonly PublishedKey[]) {
    this.#path = path;
    this.#runtime = runtime;
    this.#privateKey = privateKey;
    this.#keys = keys;
    this.#publicKeys = publicKeys(keys);
  }

  /**
   * Reads the key file, or creates it. Deleting the file invalidates tokens that only this node can verify.
   * @throws QuorateError INVALID_ARGUMENT
   */
  static open(path: string, runtime: Runtime): TokenKeys {
    if (runtime.files.existsSync(path)) {
      const { privateKey, keys } = readKeyFile(path, runtime);
      return new TokenKeys(path, runtime, privateKey, keys);
    }
    const { privateKey, key } = newKey(runtime.clock.nowMs());
    const tokenKeys = new TokenKeys(path, runtime, privateKey, [key]);
    tokenKeys.#save(privateKey, [key]);
    return tokenKeys;
  }

  /** The current signing key. */
  get signingKey(): SigningKey {
    return { id: (this.#keys.at(-1) as PublishedKey).id, privateKey: this.#privateKey };
  }

  /** Keys whose tokens are still accepted. */
  get validKeys(): readonly PublishedKey[] {
    const nowMs = this.#runtime.clock.nowMs();
    return this.#keys.filter(({ validUntilMs }) => validUntilMs === null || validUntilMs > nowMs);
  }

  /** Returns a key if its tokens are still accepted. */
  publicKey(id: string): KeyObject | undefined {
    const key = this.#keys.find((one) => one.id === id);
    const isValid = key !== undefined && (key.validUntilMs ?? Infinity) > this.#runtime.clock.nowMs();
    return isValid ? this.#publicKeys.get(id) : undefined;
  }

  /**
   * Creates a new signing key.
   * @param graceMs how long tokens of earlier keys stay valid
   * @throws QuorateError OVERLOADED if too many earlier keys are still valid
   */
  rotate(graceMs: number): void {
    const nowMs = this.#runtime.clock.nowMs();
    const retired = this.validKeys
      .map((key) => ({ ...key, validUntilMs: Math.min(key.validUntilMs ?? Infinity, nowMs + graceMs) }))
      .filter(({ validUntilMs }) => validUntilMs > nowMs);
    if (retired.length >= maxKeys) {
      throw new QuorateError('OVERLOADED', `limit of ${retired.length} valid earlier keys reached`, {
        hint: 'Revoke the tokens of earlier keys: quorate token rotate-keys --revoke-old',
      });
    }
    const { privateKey, key } = newKey(nowMs);
    const keys = [...retired, key];
    // Saving comes first: tokens that were signed with an unsaved key would be invalid after the next start.
    this.#save(privateKey, keys);
    this.#privateKey = privateKey;
    this.#keys = keys;
    this.#publicKeys = publicKeys(keys);
  }

  #save(signingKey: KeyObject, keys: readonly PublishedKey[]): void {
    const privateKey = signingKey.export({ format: 'der', type: 'pkcs8' }).toString('base64');
    const content = `${JSON.stringify({ privateKey, keys }, null, 2)}\n`;
    this.#runtime.files.writeFileAtomicSync(this.#path, Buffer.from(content), 0o600);
  }
}

function readKeyFile(path: string, { files }: Runtime): { privateKey: KeyObject; keys: readonly PublishedKey[] } {
  try {
    const { privateKey, keys } = v.parse(fileSchema, JSON.parse(Buffer.from(files.readFileSync(path)).toString()));
    const key = createPrivateKey({ key: Buffer.from(privateKey, 'base64'), format: 'der', type: 'pkcs8' });
    return { privateKey: key, keys };
  } catch (cause) {
    throw new QuorateError('INVALID_ARGUMENT', `the key file ${path} is damaged`, {
      cause,
      hint: 'Restore it from a backup. If you delete it, a new key is created and all existing tokens become invalid.',
    });
  }
}

function newKey(nowMs: number): { privateKey: KeyObject; key: PublishedKey } {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  const { x = '' } = publicKey.export({ format: 'jwk' });
  return { privateKey, key: { id: thumbprint(x), publicKey: x, createdAtMs: nowMs, validUntilMs: null } };
}

function publicKeys(keys: readonly PublishedKey[]): Map<string, KeyObject> {
  return new Map(keys.map((key) => [key.id, publicKeyOf(key)]));
}

function thumbprint(x: string): string {
  const jwkJson = JSON.stringify({ crv: 'Ed25519', kty: 'OKP', x });
  return createHash('sha256').update(jwkJson).digest('base64url');
}

/** Converts a published key. @throws if the text is not a key */
export function publicKeyOf({ publicKey }: Pick<PublishedKey, 'publicKey'>): KeyObject {
  return createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x: publicKey }, format: 'jwk' });
}

/** Maximum length of a token in characters. */
const maxTokenLength = 8 * 1024;

const millisecondsPerSecond = 1_000;

/** A permission in the scope of a token. */
export interface ScopedGrant extends Grant {
  /** Tells the database from others that had or will have its name; see `UserList.databaseIds`. */
  readonly databaseId: number;
}

/** Claims of a token, which is signed but not encrypted. */
export interface TokenClaims {
  readonly user: string;
  /** Token generation of the user when the token was issued; it changes when all earlier tokens are revoked. */
  readonly generation: string;
  readonly id: string;
  /** Id of the issuing node. */
  readonly issuer: string;
  /** Milliseconds since 1970. */
  readonly issuedAtMs: number;
  readonly expiresAtMs: number;
  /** Limits the token to these permissions; undefined for all permissions of its user. */
  readonly scope: readonly ScopedGrant[] | undefined;
  /** What the token is for; only people read it. */
  readonly name?: string | undefined;
}

/** The claims of a token, and the id of the key that has signed them. */
export interface SignedClaims {
  readonly claims: TokenClaims;
  readonly keyId: string;
}

interface SigningKey {
  readonly id: string;
  readonly privateKey: KeyObject;
}

const headerSchema = v.object({ alg: v.literal('EdDSA'), kid: v.string() });

const payloadSchema = v.object({
  iss: v.string(),
  sub: v.string(),
  gen: v.string(),
  jti: v.string(),
  iat: v.number(),
  exp: v.number(),
  name: v.optional(v.string()),
  scope: v.optional(
    v.array(
      v.object({
        database: v.string(),
        permission: v.picklist(['read', 'write', 'admin', 'replication']),
        databaseId: v.optional(v.number(), 0),
      }),
    ),
  ),
});

function encodeJwtPart(part: unknown): string {
  return Buffer.from(JSON.stringify(part)).toString('base64url');
}

function decodeJwtPart<Schema extends v.GenericSchema>(schema: Schema, part: string): v.InferOutput<Schema> {
  return v.parse(schema, JSON.parse(Buffer.from(part, 'base64url').toString()));
}

/**
 * Creates a JSON Web Token (RFC 7519) signed with Ed25519 (RFC 8037). Times are in seconds with a fraction, which NumericDate
 * allows; `gen`, `scope` and `name` are Quorate's own claims.
 */
export function signToken(claims: TokenClaims, key: SigningKey): string {
  const payload = {
    iss: claims.issuer,
    sub: claims.user,
    gen: claims.generation,
    jti: claims.id,
    iat: claims.issuedAtMs / millisecondsPerSecond,
    exp: claims.expiresAtMs / millisecondsPerSecond,
    scope: claims.scope,
    name: claims.name,
  };
  const signed = `${encodeJwtPart({ alg: 'EdDSA', typ: 'JWT', kid: key.id })}.${encodeJwtPart(payload)}`;
  return `${signed}.${sign(null, Buffer.from(signed), key.privateKey).toString('base64url')}`;
}

/**
 * Verifies a token and returns its claims and the id of its key.
 * @param publicKey finds a valid key; its argument `claims` is not verified yet
 * @throws QuorateError UNAUTHENTICATED if no valid key has signed the token; errors of `publicKey`
 */
export function readToken(
  token: string,
  publicKey: (id: string, claims: TokenClaims) => KeyObject | undefined,
): SignedClaims {
  const [header = '', payload = '', signature = '', ...rest] = token.length > maxTokenLength ? [] : token.split('.');
  try {
    const { kid } = decodeJwtPart(headerSchema, header);
    const claims = claimsOf(decodeJwtPart(payloadSchema, payload));
    const key = publicKey(kid, claims);
    const signed = Buffer.from(`${header}.${payload}`);
    if (rest.length > 0 || key === undefined || !verify(null, signed, key, Buffer.from(signature, 'base64url'))) {
      throw new Error('no valid key has signed it');
    }
    return { claims, keyId: kid };
  } catch (cause) {
    if (isQuorateError(cause)) {
      // The keys are not loaded yet, so the token may be valid.
      throw cause;
    }
    throw invalidTokenError('the token was not issued by this server, or its key is no longer valid', cause);
  }
}

function claimsOf({ iss, sub, gen, jti, iat, exp, scope, name }: v.InferOutput<typeof payloadSchema>): TokenClaims {
  return {
    user: sub,
    generation: gen,
    id: jti,
    issuer: iss,
    issuedAtMs: Math.round(iat * millisecondsPerSecond),
    expiresAtMs: Math.round(exp * millisecondsPerSecond),
    scope,
    name,
  };
}

/** Error for an invalid or expired token. */
export function invalidTokenError(message: string, cause?: unknown): QuorateError {
  return new QuorateError('UNAUTHENTICATED', message, {
    cause,
    hint: 'Log in again (quorate login USER), or request a new token.',
  });
}
