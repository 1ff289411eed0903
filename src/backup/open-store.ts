import { fileURLToPath } from 'node:url';
import { QuorateError } from '../errors/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { type AddressingStyle, addressingStyles } from './addressing-style.ts';
import { FolderStore } from './folder-store.ts';
import { S3Store, type S3StoreOptions, type S3Target } from './s3-store.ts';
import type { ObjectStore } from './types.ts';

const examples =
  'Examples: file:///var/backups, s3://bucket/prefix?region=eu-central-1, s3://bucket?endpoint=https://HOST';
const endpointProtocols: readonly string[] = ['http:', 'https:'];
const s3Parameters: readonly string[] = ['endpoint', 'region', 'addressing-style'];

/** AWS reserves these endings for directory buckets (S3 Express One Zone) and their access points. */
const directoryBucketName = /--xa?-s3$/;

/**
 * Opens the place of backups: `file:///folder` or `s3://bucket/prefix?endpoint=…&region=…&addressing-style=…`. Sends no
 * request. Credentials come from the same sources as for the AWS tools.
 * @throws QuorateError INVALID_ARGUMENT
 */
export async function openObjectStore(
  url: string,
  runtime: Runtime,
  options: S3StoreOptions = {},
): Promise<ObjectStore> {
  const address = parseAddress(url);
  // Contains no secrets after these checks, and can be used as an address again.
  const name = address.href;
  if (address.protocol === 'file:') {
    return new FolderStore(name, folderOf(address), runtime.timers);
  }
  return await S3Store.open(name, bucketOf(address), runtime.clock, options);
}

/** Messages do not quote the URL: it could contain a secret. */
function parseAddress(text: string): URL {
  const url = URL.parse(text);
  if (url === null || !['file:', 's3:'].includes(url.protocol)) {
    throw invalid('the address of a backup must begin with file:/// or s3://');
  }
  if (text.includes(',')) {
    throw invalid('the address of a backup must be a single one, without a comma');
  }
  refuseCredentials(url);
  return url;
}

function refuseCredentials(url: URL): void {
  if (url.username !== '' || url.password !== '') {
    throw new QuorateError('INVALID_ARGUMENT', 'the address of a backup must not contain credentials', {
      hint: 'Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead.',
    });
  }
}

function folderOf(url: URL): string {
  if (url.host !== '' || url.search !== '' || url.hash !== '') {
    throw invalid('the address of a folder must be file:/// with an absolute path');
  }
  return decoded(() => fileURLToPath(url));
}

function bucketOf(url: URL): S3Target {
  const parameters = url.searchParams;
  if (url.hostname === '' || url.port !== '' || url.hash !== '') {
    throw invalid('the address of a bucket must be s3://BUCKET or s3://BUCKET/PREFIX');
  }
  if (directoryBucketName.test(url.hostname)) {
    throw new QuorateError('INVALID_ARGUMENT', `${url.hostname} is a directory bucket, whose listings have no order`, {
      hint: 'Use a general purpose bucket.',
    });
  }
  if ([...parameters.keys()].some((name) => !s3Parameters.includes(name))) {
    throw invalid(`the address of a bucket can only have the parameters ${s3Parameters.join(', ')}`);
  }
  const folders = url.pathname.split('/').filter((part) => part !== '');
  return {
    bucket: url.hostname,
    prefix: decoded(() => folders.map((part) => `${decodeURIComponent(part)}/`).join('')),
    endpoint: endpointOf(parameters.get('endpoint')),
    region: parameters.get('region') ?? undefined,
    addressingStyle: addressingStyleOf(parameters.get('addressing-style')),
  };
}

function addressingStyleOf(text: string | null): AddressingStyle | undefined {
  const style = addressingStyles.find((known) => known === text);
  if (text !== null && style === undefined) {
    throw invalid(`the addressing-style of a bucket must be ${addressingStyles.join(' or ')}`);
  }
  return style;
}

function endpointOf(text: string | null): string | undefined {
  if (text === null) {
    return undefined;
  }
  const endpoint = URL.parse(text);
  if (endpoint === null || !endpointProtocols.includes(endpoint.protocol) || endpoint.search !== '') {
    throw invalid('the endpoint of a bucket must be https://HOST or http://HOST');
  }
  refuseCredentials(endpoint);
  return endpoint.href;
}

function decoded<T>(decode: () => T): T {
  try {
    return decode();
  } catch {
    throw invalid('the address of a backup contains a % that does not begin a valid character');
  }
}

function invalid(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { hint: examples });
}
