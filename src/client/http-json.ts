import { type Agent, request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { unreachable } from './unreachable.ts';
import { errorFromWire, type WireError } from './wire-error.ts';

export interface JsonRequest {
  readonly url: URL;
  readonly token?: string | undefined;
  /** JSON body of a POST; without it, the request is a GET. */
  readonly body?: object | undefined;
  readonly timeoutMs: number;
  readonly ca?: string | undefined;
  /** Keeps connections open between requests, which must then be safe to repeat. Default: a connection for this request. */
  readonly agent?: Agent | undefined;
  /** Default: 1 MiB, which is enough for the view of a group. */
  readonly maxAnswerBytes?: number | undefined;
}

/** @throws QuorateError UNAVAILABLE if there is no answer; otherwise the node's error */
export async function requestJson(request: JsonRequest): Promise<unknown> {
  const { url, timeoutMs } = request;
  const signal = AbortSignal.timeout(timeoutMs);
  const { status, text } = await exchange(request, signal).catch((cause: Error) => {
    throw unreachable(url, signal.aborted ? new Error(`no answer within ${timeoutMs} ms`, { cause }) : cause);
  });
  return answerOf(status, text, url);
}

/** Codes of errors that show that the other end has closed a connection. */
const closedCodes: ReadonlySet<string | undefined> = new Set(['ECONNRESET', 'EPIPE']);

function exchange(
  given: JsonRequest,
  signal: AbortSignal,
): Promise<{ readonly status: number; readonly text: string }> {
  const { url, token, body, ca, agent = false, maxAnswerBytes = 1024 * 1024 } = given;
  const send = url.protocol === 'https:' ? httpsRequest : httpRequest;
  const headers = {
    ...(token !== undefined && { authorization: `Bearer ${token}` }),
    ...(body !== undefined && { 'content-type': 'application/json' }),
  };
  const options = {
    method: body === undefined ? 'GET' : 'POST',
    headers,
    agent,
    ...(ca !== undefined && { ca }),
  };
  return new Promise((resolve, reject) => {
    // A request that waits for a connection of its agent does not report the signal.
    signal.addEventListener('abort', () => reject(signal.reason));
    const request = send(url, { ...options, signal }, (response) => {
      const chunks: Buffer[] = [];
      let size = 0;
      response.on('error', reject);
      response.on('data', (chunk: Buffer) => {
        chunks.push(chunk);
        size += chunk.length;
        if (size > maxAnswerBytes) {
          response.destroy(new Error(`the response exceeds ${maxAnswerBytes} bytes`));
        }
      });
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString('utf8') }),
      );
    });
    request.on('error', (error: NodeJS.ErrnoException) => {
      // A node or proxy may have closed the connection while it was idle.
      if (request.reusedSocket && closedCodes.has(error.code) && !signal.aborted) {
        resolve(exchange(given, signal));
      } else {
        reject(error);
      }
    });
    request.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

function answerOf(status: number, text: string, url: URL): unknown {
  const answer = parsed(text);
  if (status === 200 && answer !== undefined) {
    return answer;
  }
  const error = answer?.error as WireError | undefined;
  if (typeof error?.message === 'string') {
    throw errorFromWire(error);
  }
  // A proxy answers like this while the node behind it starts.
  const mayStart = status >= 500 || status === 429;
  throw unreachable(url, new Error(mayStart ? `HTTP ${status}` : 'the server there is not a Quorate node'));
}

/** Undefined if the text is not a JSON object. */
function parsed(text: string): { readonly error?: unknown } | undefined {
  try {
    const answer: unknown = JSON.parse(text);
    return typeof answer === 'object' && answer !== null ? answer : undefined;
  } catch {
    return undefined;
  }
}
