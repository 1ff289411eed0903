/**
 * The requests with which a new node joins a cluster. Its join token has a fingerprint of the cluster's certificate authority, so the node
 * can authenticate the cluster before it sends the token's secret.
 */
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import https from 'node:https';
import tls from 'node:tls';
import * as v from 'valibot';
import { isQuorateError, QuorateError, type SerializedError } from '../../../errors/interface.ts';
import { authorityFingerprint } from '../../../tls/interface.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import {
  type AdmissionRequest,
  type AdmissionResponse,
  admissionResponseSchema,
  certificateMissingError,
} from './admission.ts';
import { parseJoinToken } from './join-tokens.ts';

/** Milliseconds to connect to a node. */
const connectTimeoutMs = 10_000;
/** Milliseconds without an answer of the node, which may have to wait for others that join. */
const responseTimeoutMs = 60_000;
const maxAnswerBytes = 1024 * 1024;

/** A node of the cluster that was asked for its certificates. */
export interface FoundCluster {
  /** Certificates of the authority (PEM). */
  readonly authority: string;
  /** Address with which this machine has reached the node. */
  readonly ownAddress: string;
}

/**
 * Asks a node for the authority of its cluster, and compares it with the token. Nothing secret is sent.
 * @param authority certificates of the authority (PEM), if the nodes have certificates from elsewhere
 * @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, UNAVAILABLE
 */
export async function findCluster(address: NodeAddress, token: string, authority?: string): Promise<FoundCluster> {
  const expectedFingerprint = parseJoinToken(token).caFingerprint;
  // The certificate is checked below, and again in the connection that sends the token.
  const socket = tls.connect({ ...address, rejectUnauthorized: false, timeout: connectTimeoutMs });
  socket.once('timeout', () => socket.destroy(new Error('no answer')));
  try {
    await once(socket, 'secureConnect');
    const ownAddress = socket.localAddress ?? '';
    const certificate = socket.getPeerCertificate(true);
    const issuer: tls.DetailedPeerCertificate | undefined = certificate.issuerCertificate;
    if (authority === undefined && issuer === undefined) {
      throw certificateMissingError();
    }
    const authorityPem = authority ?? new X509Certificate(issuer?.raw ?? '').toString();
    if (!authorityFingerprint(Buffer.from(authorityPem)).equals(expectedFingerprint)) {
      throw new QuorateError('TLS_FAILED', `the token is not for the cluster of ${address.host}:${address.port}`, {
        hint: 'Check the address, and create the token on a node of that cluster: quorate cluster token',
      });
    }
    return { authority: authorityPem, ownAddress };
  } catch (error) {
    throw isQuorateError(error) ? error : unreachableError(address, error as NodeJS.ErrnoException);
  } finally {
    socket.destroy();
  }
}

function unreachableError({ host, port }: NodeAddress, cause: NodeJS.ErrnoException): QuorateError {
  const serverLacksTls = cause.code?.startsWith('ERR_SSL') === true;
  const hint = serverLacksTls
    ? 'This server does not use TLS. Only a cluster made by quorate cluster create can be joined like this.'
    : 'Is the server running? Use its address, with its HTTP port if that differs from the one of this node: HOST:PORT';
  return new QuorateError('UNAVAILABLE', `cannot reach ${host}:${port}: ${cause.message}`, { cause, hint });
}

/** Asks a node to let this one join. @throws QuorateError UNAVAILABLE, PROTOCOL_ERROR, and those of `Admission.admit` */
export async function requestAdmission(
  address: NodeAddress,
  authority: string,
  request: AdmissionRequest,
): Promise<AdmissionResponse> {
  const { status, body } = await postJoinRequest(address, authority, JSON.stringify(request));
  try {
    const answer: unknown = JSON.parse(body);
    if (status !== 200) {
      throw QuorateError.deserialize((answer as { error: SerializedError }).error);
    }
    return v.parse(admissionResponseSchema, answer);
  } catch (cause) {
    if (isQuorateError(cause)) {
      throw cause;
    }
    const message = `unexpected answer of ${address.host}:${address.port}: status ${status}`;
    throw new QuorateError('PROTOCOL_ERROR', message, {
      cause,
      hint: 'Use the HTTP port of the node, 3380 by default, and the same version on all nodes.',
    });
  }
}

async function postJoinRequest(
  address: NodeAddress,
  ca: string,
  content: string,
): Promise<{ readonly status: number | undefined; readonly body: string }> {
  try {
    const request = https.request({
      ...address,
      path: '/v1/join',
      method: 'POST',
      agent: false,
      timeout: responseTimeoutMs,
      ca,
      headers: { 'content-type': 'application/json' },
      // The authority certifies only nodes of the cluster, which may have other names behind a load balancer.
      checkServerIdentity: () => undefined,
    });
    request.once('timeout', () => request.destroy(new Error('no answer')));
    request.end(content);
    const [response] = (await once(request, 'response')) as [AsyncIterable<Buffer> & { statusCode?: number }];
    const chunks: Buffer[] = [];
    let size = 0;
    for await (const chunk of response) {
      size += chunk.length;
      if (size > maxAnswerBytes) {
        throw new Error('the answer is too long');
      }
      chunks.push(chunk);
    }
    return { status: response.statusCode, body: Buffer.concat(chunks).toString() };
  } catch (error) {
    throw unreachableError(address, error as NodeJS.ErrnoException);
  }
}
