/** Finds the way to a bucket: its endpoint, its region, and the proxy between. The settings of the AWS tools complete the address. */
import http from 'node:http';
import https from 'node:https';
import type { S3 } from '@aws-sdk/client-s3';
import { QuorateError } from '../errors/interface.ts';
import { isLoopbackUrl } from '../tls/interface.ts';

/** The region for stores that have none, and that of the AWS tools without a setting. */
const usualRegion = 'us-east-1';

/** As in the agents of the SDK. */
const agentOptions = { keepAlive: true, maxSockets: 50 } as const;

/** Undefined for AWS. @throws QuorateError INVALID_ARGUMENT */
export async function endpointOf(given: string | undefined, config: S3['config']): Promise<URL | undefined> {
  const text = given ?? (await config.serviceConfiguredEndpoint?.());
  if (text !== undefined && !URL.canParse(text)) {
    throw new QuorateError('INVALID_ARGUMENT', 'the endpoint in the settings of the AWS tools is no URL', {
      hint: 'Set AWS_ENDPOINT_URL_S3 to https://HOST.',
    });
  }
  return text === undefined ? undefined : new URL(text);
}

/** The region for an address that names none: from variables, then from the profile, as the AWS command line does. */
export async function defaultRegion(endpoint: URL | undefined, config: S3['config']): Promise<string> {
  // R2 refuses the regions of AWS, which the variables may name for other services.
  if (endpoint?.hostname.endsWith('.r2.cloudflarestorage.com')) {
    return 'auto';
  }
  const { AWS_REGION, AWS_DEFAULT_REGION } = process.env;
  // The SDK would go on to ask the instance metadata for the region of this machine, which says nothing about another store.
  const configured = endpoint === undefined ? config.region : profileRegion;
  return AWS_REGION || AWS_DEFAULT_REGION || (await configured().catch(() => undefined)) || usualRegion;
}

async function profileRegion(): Promise<string> {
  const { loadConfig, NODE_REGION_CONFIG_FILE_OPTIONS, NODE_REGION_CONFIG_OPTIONS } = await import(
    '@smithy/core/config'
  );
  return await loadConfig({ ...NODE_REGION_CONFIG_OPTIONS, default: usualRegion }, NODE_REGION_CONFIG_FILE_OPTIONS)();
}

/** Agents that follow `https_proxy`, `http_proxy` and `no_proxy`, in either case. @throws QuorateError INVALID_ARGUMENT */
export function agentsFor(endpoint: URL | undefined): { httpAgent: http.Agent; httpsAgent: https.Agent } {
  const options = { ...agentOptions, proxyEnv: bypassesProxy(endpoint) ? {} : process.env };
  try {
    return { httpAgent: new http.Agent(options), httpsAgent: new https.Agent(options) };
  } catch {
    // The error of Node.js quotes the address, which can contain a password.
    throw new QuorateError('INVALID_ARGUMENT', 'the address of the proxy is invalid', {
      hint: 'Set https_proxy and http_proxy to http://HOST:PORT, or remove them.',
    });
  }
}

/** A proxy on another machine cannot reach a store on this one, and would get the backups in plain text. */
function bypassesProxy(endpoint: URL | undefined): boolean {
  if (endpoint === undefined || !isLoopbackUrl(endpoint)) {
    return false;
  }
  const variable = endpoint.protocol === 'https:' ? 'https_proxy' : 'http_proxy';
  const proxy = URL.parse(process.env[variable] || process.env[variable.toUpperCase()] || '');
  return proxy === null || !isLoopbackUrl(proxy);
}

/** What to do if the answers of an endpoint are not those of a bucket. */
export function endpointHint(endpoint: URL | undefined, bucket: string): string {
  const namesBucket =
    endpoint !== undefined &&
    (endpoint.hostname.startsWith(`${bucket}.`) || endpoint.pathname.replace(/\/$/, '').endsWith(`/${bucket}`));
  return namesBucket
    ? `Remove the name of the bucket, ${bucket}, from the endpoint: s3://${bucket} names it already.`
    : 'Check that the endpoint is that of the S3 API, and that any proxy or gateway before it has a route to the store.';
}
