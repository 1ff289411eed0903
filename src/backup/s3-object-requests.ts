/**
 * GetObject and PutObject, at a third of the processor time that the AWS SDK takes. Most of that time goes into deriving the same address
 * and headers again. So a request repeats those of an earlier one, and uses only the SDK's signer and connections. If its outcome is
 * not one of the usual ones, the SDK gets it as that of its own first attempt: retries, redirects and errors remain the SDK's work.
 */
import { Readable } from 'node:stream';
import zlib from 'node:zlib';
import type * as Sdk from '@aws-sdk/client-s3';
import { type Clock, isFastPathOn } from '../runtime/interface.ts';

type Config = Sdk.S3['config'];
type Signer = Awaited<ReturnType<Config['signer']>>;
type HttpRequest = Awaited<ReturnType<Signer['sign']>>;

/** What is used of an HTTP response of the AWS SDK. */
export interface SdkResponse {
  readonly statusCode: number;
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Readable;
}

export interface RequestOptions {
  readonly abortSignal?: AbortSignal;
}

export interface ObjectRequestsOptions {
  readonly sdk: typeof Sdk;
  readonly client: Sdk.S3;
  readonly bucket: string;
  readonly clock: Clock;
  /** Called for each answer that does not pass through the client's middleware. */
  readonly onDirectAnswer: (kind: 'read' | 'write', response: SdkResponse) => void;
}

/** What all requests for objects have in common. */
interface Route {
  /** Its path ends where the key begins. */
  readonly request: HttpRequest;
  readonly region: string;
  readonly signer: Signer;
}

/** What one request adds to the route. */
interface ObjectRequest {
  readonly method: 'GET' | 'PUT';
  readonly key: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
}

/** The outcome of a direct request. Only a usual one has a `result`. */
type Attempt<Result> = { readonly result: Result } | UnusualAnswer | { readonly failure: unknown };

interface UnusualAnswer {
  /** The SDK can read its body again. */
  readonly response: SdkResponse;
  /** Undefined if the body has ended too early. */
  readonly text: string | undefined;
}

/** Reads the content of an object whose answer has begun. */
type ContentReader = () => Promise<Uint8Array | undefined>;

/** Finds the region in a signature. Other kinds of signatures are left to the SDK. */
const signaturePattern = /^AWS4-HMAC-SHA256 Credential=[^/]+\/\d+\/([^/]+)\/s3\/aws4_request,/;

/**
 * The refusals that are not passed on to the SDK. It would blame its current credentials or clock offset for them, which can be newer than
 * those of the refused request.
 */
const outdatedSignaturePattern = /<Code>(ExpiredToken|RequestTimeTooSkewed)<\/Code>/;

/** See the top of this file. Both methods throw the errors of the SDK. */
export class ObjectRequests {
  readonly #options: ObjectRequestsOptions;
  readonly #isDirect = isFastPathOn('direct-s3-requests');
  #route: Route | undefined;

  constructor(options: ObjectRequestsOptions) {
    this.#options = options;
  }

  /** A missing object gives undefined or an error with the status 404. */
  async get(key: string, options: RequestOptions): Promise<ContentReader | undefined> {
    const { sdk, client, bucket } = this.#options;
    const attempt = await this.#tryDirectly<ContentReader | undefined>(
      { method: 'GET', key },
      options,
      async (response) => {
        if (response.statusCode === 200) {
          return { result: () => client.config.streamCollector(response.body) };
        }
        const answer = await this.#readBody(response);
        const isMissing = response.statusCode === 404 && answer.text?.includes('<Code>NoSuchKey</Code>');
        return isMissing ? { result: undefined } : answer;
      },
    );
    if (attempt !== undefined && 'result' in attempt) {
      return attempt.result;
    }
    const command = new sdk.GetObjectCommand({ Bucket: bucket, Key: key });
    command.middlewareStack.add(this.#continuing(key, attempt), { step: 'deserialize', priority: 'low' });
    const { Body } = await client.send(command, options);
    return async () => await Body?.transformToByteArray();
  }

  /** Creates an object. One that exists gives an error with the status 412. */
  async create(key: string, body: Uint8Array, options: RequestOptions): Promise<void> {
    const { sdk, client, bucket } = this.#options;
    const request = { method: 'PUT', key, headers: creationHeaders(body), body } as const;
    const attempt = await this.#tryDirectly(request, options, async (response) => {
      // S3 can report an error in the body of an answer with the status 200.
      const answer = await this.#readBody(response);
      return response.statusCode === 200 && answer.text === '' ? { result: undefined } : answer;
    });
    if (attempt !== undefined && 'result' in attempt) {
      return;
    }
    const input = { Bucket: bucket, Key: key, Body: body, IfNoneMatch: '*', ChecksumAlgorithm: 'CRC32' } as const;
    const command = new sdk.PutObjectCommand(input);
    command.middlewareStack.add(this.#continuing(key, attempt), { step: 'deserialize', priority: 'low' });
    await client.send(command, options);
  }

  /** Returns undefined if the SDK has to send the request itself. */
  async #tryDirectly<Result>(
    request: ObjectRequest,
    options: RequestOptions,
    interpret: (response: SdkResponse) => Promise<Attempt<Result>>,
  ): Promise<Attempt<Result> | undefined> {
    const { client, onDirectAnswer } = this.#options;
    // Signing fails without credentials, which the SDK then reports.
    const signed = this.#route && (await this.#sign(this.#route, request).catch(() => undefined));
    if (signed === undefined) {
      return undefined;
    }
    try {
      const recordSuccess = await this.#beginInRetryQuota();
      const { response } = await client.config.requestHandler.handle(signed, options);
      const attempt = await interpret(response);
      const kind = request.method === 'GET' ? 'read' : 'write';
      if ('result' in attempt) {
        recordSuccess();
        onDirectAnswer(kind, response);
      } else if ('text' in attempt && outdatedSignaturePattern.test(attempt.text ?? '')) {
        onDirectAnswer(kind, response);
        return undefined;
      }
      return attempt;
    } catch (failure) {
      return { failure };
    }
  }

  async #sign({ request, region, signer }: Route, { method, key, headers, body }: ObjectRequest): Promise<HttpRequest> {
    const { client, clock } = this.#options;
    const unsigned = {
      ...request,
      method,
      path: request.path + encodeKey(key),
      query: { 'x-id': method === 'GET' ? 'GetObject' : 'PutObject' },
      headers: { ...request.headers, ...headers },
      body,
    };
    // biome-ignore lint/style/noRestrictedGlobals: this converts a time, and reads no clock.
    const signingDate = new Date(clock.nowMs() + client.config.systemClockOffset);
    return await signer.sign(unsigned, { signingDate, signingRegion: region, signingService: 's3' });
  }

  /** The SDK stops retrying after many failures, until enough requests have succeeded. Returns the function that counts one. */
  async #beginInRetryQuota(): Promise<() => void> {
    const strategy = await this.#options.client.config.retryStrategy();
    if (!('recordSuccess' in strategy)) {
      return () => {};
    }
    const token = await strategy.acquireInitialRetryToken('');
    return () => strategy.recordSuccess(token);
  }

  async #readBody(response: SdkResponse): Promise<UnusualAnswer> {
    const content = this.#options.client.config.streamCollector(response.body).then((bytes) => Buffer.from(bytes));
    const text = await content.then(String, () => undefined);
    // The status decides whether the SDK retries, so it gets the response also if the body fails.
    const replay = async function* () {
      yield await content;
    };
    return { response: Object.assign(response, { body: Readable.from(replay(), { objectMode: false }) }), text };
  }

  /** The last middleware of a command. It replays the direct attempt, if any, and learns the route from later ones. */
  #continuing(key: string, direct: Exclude<Attempt<unknown>, { result: unknown }> | undefined) {
    let replayed = direct;
    return <Arguments extends { request: unknown }, Answer extends { response: unknown }>(
      next: (request: Arguments) => Promise<Answer>,
    ) =>
      async (request: Arguments): Promise<Answer> => {
        const attempt = replayed;
        replayed = undefined;
        if (attempt === undefined) {
          const answer = await next(request);
          if (this.#isDirect && (answer.response as SdkResponse).statusCode === 200) {
            this.#route = await this.#routeOf(request.request as HttpRequest, key);
          }
          return answer;
        }
        if ('failure' in attempt) {
          throw attempt.failure;
        }
        return { response: attempt.response } as Answer;
      };
  }

  async #routeOf({ protocol, hostname, port, path, headers }: HttpRequest, key: string): Promise<Route | undefined> {
    const { host = '', authorization = '', 'user-agent': userAgent = '' } = headers;
    const [, region] = signaturePattern.exec(authorization) ?? [];
    const encodedKey = encodeKey(key);
    if (region === undefined || !path.endsWith(encodedKey)) {
      return undefined;
    }
    const request = {
      method: '',
      protocol,
      hostname,
      ...(port === undefined ? {} : { port }),
      path: path.slice(0, -encodedKey.length),
      headers: { host, 'user-agent': userAgent },
    };
    return { request, region, signer: await this.#options.client.config.signer() };
  }
}

function creationHeaders(body: Uint8Array): Record<string, string> {
  const checksum = Buffer.alloc(4);
  checksum.writeUInt32BE(zlib.crc32(body));
  return {
    'content-length': String(body.length),
    'content-type': 'application/octet-stream',
    'if-none-match': '*',
    'x-amz-checksum-crc32': checksum.toString('base64'),
    'x-amz-sdk-checksum-algorithm': 'CRC32',
  };
}

/** Escapes all characters but the slash and those that RFC 3986 calls unreserved, as Signature Version 4 requires. */
function encodeKey(key: string): string {
  const escapeMark = (mark: string) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`;
  return encodeURIComponent(key)
    .replace(/[!'()*]/g, escapeMark)
    .replaceAll('%2F', '/');
}
