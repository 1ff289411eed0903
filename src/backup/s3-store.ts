import type { ListObjectsV2Output, S3 } from '@aws-sdk/client-s3';
import { QuorateError } from '../errors/interface.ts';
import type { Clock } from '../runtime/interface.ts';
import { requireEncryption } from '../tls/interface.ts';
import { type AddressingStyle, defaultAddressingStyle } from './addressing-style.ts';
import type { RequestMeter } from './request-meter.ts';
import { agentsFor, defaultRegion, endpointHint, endpointOf } from './s3-connection.ts';
import {
  ObjectRequests,
  type ObjectRequestsOptions,
  type RequestOptions,
  type SdkResponse,
} from './s3-object-requests.ts';
import { Budget } from './store-limits.ts';
import type { ListOptions, ObjectStore, StoredObject } from './types.ts';

/** Limits for connecting and for silence. A request may take long on a slow line. */
const connectionTimeoutMs = 5_000;
const idleTimeoutMs = 30_000;

/** By how many milliseconds the date of an answer can be behind that of an earlier one. */
const maxOvertakingMs = 60_000;

/** Maximum size of the object that checks whether a store overwrites. */
const maxCheckedBytes = 64 * 1024;

/** Requests at the same time; others wait for their turn. */
const maxRequests = 32;
const maxAttempts = 3;

export interface S3Target {
  readonly bucket: string;
  /** Empty or ends with `/`. */
  readonly prefix: string;
  /** Undefined for AWS, or what the settings of the AWS tools contain. */
  readonly endpoint?: string | undefined;
  /** Default: see `defaultRegion`. */
  readonly region?: string | undefined;
  /** Default: what the service at the endpoint is known to need, otherwise `path`. */
  readonly addressingStyle?: AddressingStyle | undefined;
}

export interface S3StoreOptions {
  /** Counts the requests. */
  readonly meter?: RequestMeter | undefined;
  /** Whether `probeStore` checks that the store never overwrites, so that the first upload need not. Default: false. */
  readonly isProbed?: boolean;
  /** Whether a write that may have taken effect is left to the caller to repeat. Default: false. */
  readonly writesOnce?: boolean;
  /** Whether an `http://` endpoint may be on another machine. Default: false. */
  readonly allowPlainText?: boolean | undefined;
}

type OpenedClient = Pick<ObjectRequestsOptions, 'sdk' | 'client' | 'clock'> &
  S3StoreOptions & { readonly endpoint: URL | undefined };

/** Objects in a bucket of an S3-compatible store. */
export class S3Store implements ObjectStore {
  readonly name: string;
  readonly #client: S3;
  readonly #objects: ObjectRequests;
  readonly #bucket: string;
  readonly #prefix: string;
  readonly #endpointHint: string;
  readonly #requests = new Budget(maxRequests);
  /** Whether the store is known to refuse overwriting an object. */
  #isCreateOnly: boolean;
  #latestMs = 0;
  clockMs: number | undefined;

  private constructor(
    name: string,
    { bucket, prefix }: S3Target,
    { sdk, client, clock, endpoint, meter, isProbed = false }: OpenedClient,
  ) {
    this.#isCreateOnly = isProbed;
    this.name = name;
    this.#client = client;
    this.#bucket = bucket;
    this.#prefix = prefix;
    this.#endpointHint = endpointHint(endpoint, bucket);
    this.#objects = new ObjectRequests({
      sdk,
      client,
      bucket,
      clock,
      onDirectAnswer: (kind, response) => {
        meter?.count(kind);
        this.#readClock(response);
      },
    });
    client.middlewareStack.add(
      (next) => async (request) => {
        const answer = await next(request);
        this.#readClock(answer.response as SdkResponse);
        return answer;
      },
      { step: 'deserialize', priority: 'low' },
    );
  }

  /** Answers can overtake each other, so the time only grows. It is unknown if an answer is too far behind for that. */
  #readClock({ headers }: SdkResponse): void {
    // biome-ignore lint/style/noRestrictedGlobals: this parses a time, and reads no clock.
    const timeMs = Date.parse(headers['date'] ?? '');
    this.#latestMs = Math.max(this.#latestMs, timeMs || 0);
    this.clockMs = this.#latestMs - timeMs <= maxOvertakingMs ? this.#latestMs : undefined;
  }

  /** @throws QuorateError INVALID_ARGUMENT */
  static async open(name: string, target: S3Target, clock: Clock, options: S3StoreOptions = {}): Promise<S3Store> {
    const { meter, writesOnce = false, allowPlainText = false } = options;
    const sdk = await import('@aws-sdk/client-s3');
    const { config } = new sdk.S3();
    const endpoint = await endpointOf(target.endpoint, config);
    if (endpoint?.protocol === 'http:') {
      requireEncryption(endpoint, { allowPlainText, remedy: 'Use https:// for the endpoint of the bucket' });
    }
    const client = new sdk.S3({
      region: target.region ?? (await defaultRegion(endpoint, config)),
      followRegionRedirects: true,
      ...(endpoint === undefined ? {} : { endpoint: endpoint.href }),
      // The client forces the path for names that DNS cannot have.
      endpointProvider: ({ ForcePathStyle, ...parameters }, context) => {
        const style = target.addressingStyle ?? defaultAddressingStyle(target.bucket, parameters.Endpoint);
        const isInPath = ForcePathStyle === true || style === 'path';
        return config.endpointProvider({ ...parameters, ForcePathStyle: isInPath }, context);
      },
      // Other stores do not know the default checksum. Each upload names its own.
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      // It needs a new connection for each large object, and servers without support for it would be slow.
      expectContinueHeader: false,
      maxAttempts,
      requestHandler: {
        connectionTimeout: connectionTimeoutMs,
        socketTimeout: idleTimeoutMs,
        ...agentsFor(endpoint),
      },
    });
    // This step runs for each attempt, because the store also charges for those that the client repeats by itself.
    client.middlewareStack.add(
      (next, { commandName }) =>
        (request) => {
          if (commandName !== 'DeleteObjectCommand') {
            meter?.count(commandName === 'GetObjectCommand' ? 'read' : 'write');
          }
          return next(request);
        },
      { step: 'deserialize' },
    );
    client.middlewareStack.add(
      (next, { commandName }) =>
        (request) =>
          next(request).catch(writesOnce && commandName === 'PutObjectCommand' ? rethrowAsFinal : rethrowAsRetryable),
      { step: 'finalizeRequest', priority: 'low' },
    );
    return new S3Store(name, target, { ...options, sdk, client, clock, endpoint });
  }

  async create(key: string, content: Uint8Array, signal?: AbortSignal): Promise<boolean> {
    let failure: unknown;
    const isNew = await this.#put(key, content, signal).catch((error) => {
      // When the object exists, some servers close the connection during the upload, before the client reads their answer.
      if (error.code !== 'BACKUP_UNAVAILABLE') {
        throw error;
      }
      failure = error;
      return false;
    });
    if (isNew) {
      await this.#checkCreateOnly(key, content, signal);
      return true;
    }
    // An earlier attempt may have created it, and its answer was lost.
    const stored = await this.read(key, signal);
    if (stored === undefined && failure !== undefined) {
      throw failure;
    }
    return stored !== undefined && Buffer.compare(stored, content) === 0;
  }

  async read(key: string, signal?: AbortSignal): Promise<Uint8Array | undefined> {
    return await this.#send(signal, async (options) => {
      for (let attempt = 1; ; attempt += 1) {
        const readContent = await unlessMissing(this.#objects.get(this.#prefix + key, options));
        try {
          return await readContent?.();
        } catch (error) {
          // The client repeats requests, but not answers that end too early.
          if (attempt === maxAttempts || signal?.aborted) {
            throw error;
          }
        }
      }
    });
  }

  async *list(prefix: string, { after = '', signal }: ListOptions = {}): AsyncGenerator<StoredObject> {
    // SeaweedFS ignores the prefix if `StartAfter` lies outside it, and lists the objects of other databases.
    const start = after !== '' && after.startsWith(prefix) ? { StartAfter: this.#prefix + after } : {};
    for await (const { Contents = [] } of this.#pages({ Prefix: this.#prefix + prefix, ...start }, signal)) {
      for (const { Key = '', Size = 0 } of Contents) {
        const key = Key.slice(this.#prefix.length);
        // Some stores ignore `StartAfter` or `Prefix`, and consoles create objects that stand for folders.
        if (Key.startsWith(this.#prefix + prefix) && key > after && !key.endsWith('/')) {
          yield { key, sizeBytes: Size };
        }
      }
    }
  }

  async folders(prefix: string, signal?: AbortSignal): Promise<string[]> {
    const parent = this.#prefix + prefix;
    const names: string[] = [];
    for await (const { CommonPrefixes = [] } of this.#pages({ Prefix: parent, Delimiter: '/' }, signal)) {
      names.push(...CommonPrefixes.map(({ Prefix = '' }) => Prefix.slice(parent.length, -1)));
    }
    return names;
  }

  async delete(key: string, signal?: AbortSignal): Promise<void> {
    const input = { Bucket: this.#bucket, Key: this.#prefix + key };
    await this.#send(signal, (options) => unlessMissing(this.#client.deleteObject(input, options)));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#client.destroy();
  }

  /** Returns false if the object exists. */
  #put(key: string, content: Uint8Array, signal: AbortSignal | undefined): Promise<boolean> {
    return this.#send(signal, async (options) => {
      try {
        await this.#objects.create(this.#prefix + key, content, options);
        return true;
      } catch (error) {
        if (statusOf(error) === 412) {
          return false;
        }
        throw error instanceof FinalFailure ? error.failure : error;
      }
    });
  }

  /**
   * Some stores ignore `If-None-Match`. There, an old copy of a database could damage newer backups. So the first small object is
   * sent again.
   */
  async #checkCreateOnly(key: string, content: Uint8Array, signal: AbortSignal | undefined): Promise<void> {
    if (this.#isCreateOnly || content.length > maxCheckedBytes) {
      return;
    }
    if (await this.#put(key, content, signal)) {
      throw new QuorateError('BACKUP_REFUSED', `${this.name} overwrites objects although it is asked not to`, {
        hint: 'Use a store that supports conditional writes (If-None-Match) for PutObject.',
      });
    }
    this.#isCreateOnly = true;
  }

  async *#pages(selection: { Prefix: string; StartAfter?: string; Delimiter?: string }, signal?: AbortSignal) {
    let token: string | undefined;
    do {
      const input = { Bucket: this.#bucket, ...selection, ContinuationToken: token };
      const page = await this.#send(signal, (options) => this.#client.listObjectsV2(input, options));
      if (!isListing(page)) {
        throw new QuorateError('BACKUP_REFUSED', `${this.name} answers with something that is no S3 listing`, {
          hint: this.#endpointHint,
        });
      }
      yield page;
      // Some stores send an empty token, or one with the last page.
      const next = page.IsTruncated === false ? undefined : page.NextContinuationToken || undefined;
      if (page.IsTruncated && (next === undefined || next === token)) {
        throw new QuorateError('BACKUP_REFUSED', `${this.name} lists only a part of its objects`, {
          hint: 'Use a store that supports ListObjectsV2.',
        });
      }
      token = next;
    } while (token !== undefined);
  }

  async #send<T>(signal: AbortSignal | undefined, request: (options: RequestOptions) => Promise<T>): Promise<T> {
    using _turn = await this.#requests.acquire(1, signal);
    try {
      return await request(signal === undefined ? {} : { abortSignal: signal });
    } catch (error) {
      throw s3Error(this.name, error, signal, this.#endpointHint);
    }
  }
}

/** Undefined if the object does not exist. */
async function unlessMissing<T>(answer: Promise<T>): Promise<T | undefined> {
  try {
    return await answer;
  } catch (error) {
    if (isMissingObject(error)) {
      return undefined;
    }
    throw error;
  }
}

/** What is used of an error of the AWS SDK. */
interface SdkError {
  readonly name: string;
  readonly message: string;
  /** Of a system error, such as `ECONNREFUSED`. */
  readonly code?: string;
  /** From the body of an S3 error, such as `NoSuchKey`. */
  readonly Code?: string;
  readonly $metadata?: { readonly httpStatusCode?: number };
}

const credentialsHint =
  'Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this machine a role. All sources of the AWS tools work.';

const regionHint = 'Check the parameter region in the address of the bucket or, if it has none, AWS_REGION.';

/** Errors that do not go away by themselves, with hints. */
const hints: Readonly<Record<string, string>> = {
  CredentialsProviderError: credentialsHint,
  InvalidAccessKeyId: `The store does not know this key. ${credentialsHint}`,
  XAdminUserNotFound: `The store does not know this key. ${credentialsHint}`,
  SignatureDoesNotMatch: `The secret does not belong to the key. ${credentialsHint}`,
  ExpiredToken: `The credentials have expired. ${credentialsHint}`,
  AuthorizationHeaderMalformed: regionHint,
  InvalidRegionName: regionHint,
  PermanentRedirect: regionHint,
  NoSuchBucket: 'Create the bucket, or correct its name.',
  AccessDenied: 'Allow s3:GetObject, s3:PutObject and s3:ListBucket, and s3:DeleteObject to remove old backups.',
  RequestTimeTooSkewed: 'Correct the clock of this machine.',
  NotImplemented: 'Use a store that supports conditional writes (If-None-Match) for PutObject.',
};

/** Answers below 500 that mean that the same request can succeed later. */
const temporaryStatuses: ReadonlySet<number> = new Set([408, 409, 429]);
const temporaryNames: ReadonlySet<string> = new Set([
  'BadDigest',
  'IncompleteBody',
  'RequestTimeout',
  'XAmzContentSHA256Mismatch',
]);

function isTemporaryRefusal(error: unknown): boolean {
  return temporaryStatuses.has(statusOf(error) ?? 0) || temporaryNames.has((error as SdkError).name);
}

/**
 * Makes the client retry a temporary refusal, with its usual backoff. By itself it does not retry all of them, such as the 409 of a
 * conditional write, so a single one would fail a command.
 */
function rethrowAsRetryable(error: Error): never {
  throw isTemporaryRefusal(error) ? Object.assign(error, { $retryable: {} }) : error;
}

/** Hides an error from the client, which would retry its request. */
class FinalFailure extends Error {
  readonly failure: Error;

  constructor(failure: Error) {
    super('the request is not repeated');
    this.failure = failure;
  }
}

/** Like `rethrowAsRetryable`, but only a request that was refused is sent again. */
function rethrowAsFinal(error: Error): never {
  const status = statusOf(error);
  if (status === undefined || status >= 500) {
    throw new FinalFailure(error);
  }
  return rethrowAsRetryable(error);
}

/** HTTP status of the answer; undefined if there was none. */
function statusOf(error: unknown): number | undefined {
  return (error as SdkError).$metadata?.httpStatusCode;
}

/**
 * Whether the answer says that the object does not exist. Stores have several codes for that, and also answer with 404 if a bucket or a
 * user does not exist. A 404 without a code comes from something else, such as a gateway.
 */
function isMissingObject(error: unknown): boolean {
  const { Code } = error as SdkError;
  return statusOf(error) === 404 && Code !== undefined && !/Bucket|User|Access|Account/.test(Code);
}

/** The SDK takes any body of a 200 for a listing, and finds none of these fields in that of another server. */
function isListing({ Name, IsTruncated, KeyCount, Contents, CommonPrefixes }: ListObjectsV2Output): boolean {
  return [Name, IsTruncated, KeyCount, Contents, CommonPrefixes].some((field) => field !== undefined);
}

/**
 * Converts an error of the AWS SDK. It is not kept as the cause, because it contains the request with its signature, and messages
 * can contain commands and keys.
 */
function s3Error(
  store: string,
  error: unknown,
  signal: AbortSignal | undefined,
  misdirectedHint: string,
): QuorateError {
  if (signal?.aborted) {
    return new QuorateError('CANCELLED', `the request to ${store} was cancelled`);
  }
  const { name, message, code, Code } = error as SdkError;
  const status = statusOf(error);
  if (status === undefined && name !== 'CredentialsProviderError') {
    return new QuorateError('BACKUP_UNAVAILABLE', `${store} cannot be reached: ${code ?? message}`);
  }
  const isServerError = status !== undefined && status >= 500 && status !== 501;
  // A store reports no missing key for a listing, unless the endpoint makes the name of the bucket a key.
  const isMisdirected = isMissingObject(error) || (Code === undefined && (status === 200 || status === 404));
  return new QuorateError(
    isServerError || isTemporaryRefusal(error) ? 'BACKUP_UNAVAILABLE' : 'BACKUP_REFUSED',
    `${store} answers with ${isMisdirected && Code === undefined ? `the status ${status}, but not as S3 does` : name}`,
    { hint: isMisdirected ? misdirectedHint : hints[name] },
  );
}
