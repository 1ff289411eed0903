import { createHmac, randomBytes, webcrypto } from 'node:crypto';
import { finished } from 'node:stream/promises';
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import { QuorateError } from '../errors/interface.ts';
import { isReadableByOthers, newerFormat, nodeFileSystem } from '../runtime/interface.ts';
import type { SealOptions } from './types.ts';

/*
 * An object of a backup:
 *
 *   0  4  `QBAK`
 *   4  1  version of the format: 1
 *   5  1  1 if it is encrypted
 *   6  2  0
 *   8  4  size of the content before compression
 *  12  8  ID of the key
 *  20 12  nonce
 *  32  4  CRC-32 of the object's path and all other bytes
 *  36  …  content, compressed with zstd, then encrypted with AES-256-GCM; the path and bytes 0 to 31 are associated data
 *
 * The content: 4 bytes with the size of the header, the header as JSON, the body. Numbers are little-endian.
 */
const magic = Buffer.from('QBAK');
const version = 1;
const preambleBytes = 32;
const contentOffset = preambleBytes + 4;

/** Limit for the content of an object, so that a forged one cannot exhaust memory: the largest transaction, and a header. */
const maxContentBytes = 1024 ** 3 + 1024 ** 2;

/** The default level takes up to four times as long, while replicas and change streams need the processor for the same transaction. */
const zstdParameters = { [zlib.constants.ZSTD_c_compressionLevel]: 1 };

/** Content up to this size is compressed and decompressed on the calling thread, in less time than handing it to another one takes. */
const maxInlineBytes = 16 * 1024;

const decompressElsewhere = promisify(zlib.zstdDecompress);

/**
 * Makes an object of a backup from a header, which can contain `Uint8Array`s, and a body.
 * @param path key of the object in the store; it can only be read from there
 * @throws QuorateError TRANSACTION_TOO_LARGE
 */
export async function seal(path: string, header: object, body: Uint8Array, { key }: SealOptions): Promise<Uint8Array> {
  const json = Buffer.from(JSON.stringify(header, encodeBytes));
  const size = 4 + json.length + body.length;
  if (size > maxContentBytes) {
    throw new QuorateError(
      'TRANSACTION_TOO_LARGE',
      `a backup can contain transactions of up to ${maxContentBytes} bytes`,
    );
  }
  const compressed = await compress(Buffer.concat([uint32(json.length), json]), body);
  const preamble = Buffer.alloc(preambleBytes);
  preamble.set(magic);
  preamble.writeUInt8(version, 4);
  preamble.writeUInt32LE(size, 8);
  if (key !== undefined) {
    preamble.writeUInt8(1, 5);
    preamble.set(keyId(key), 12);
    preamble.set(randomBytes(12), 20);
  }
  const content =
    key === undefined
      ? compressed
      : [await crypt('encrypt', key, { path, preamble, content: Buffer.concat(compressed) })];
  const object = Buffer.concat([preamble, uint32(0), ...content]);
  object.writeUInt32LE(checksum(path, preamble, object.subarray(contentOffset)), preambleBytes);
  return object;
}

/** Returns the pieces of one zstd frame with both parts. Joining these first would copy a body that can have a gigabyte. */
async function compress(head: Uint8Array, body: Uint8Array): Promise<Buffer[]> {
  const size = head.length + body.length;
  const options = { chunkSize: size + 64, pledgedSrcSize: size, params: zstdParameters };
  if (size <= maxInlineBytes) {
    return [zlib.zstdCompressSync(Buffer.concat([head, body]), options)];
  }
  const pieces: Buffer[] = [];
  const stream = zlib.createZstdCompress(options);
  stream.on('data', (piece: Buffer) => pieces.push(piece));
  stream.write(head);
  await finished(stream.end(body));
  return pieces;
}

/**
 * Reads what `seal` has made.
 * @throws QuorateError BACKUP_CORRUPT; BACKUP_KEY_REQUIRED; FORMAT_VERSION; INVALID_ARGUMENT if there is a key but no encryption
 */
export async function unseal<Header>(
  path: string,
  object: Uint8Array,
  { key }: SealOptions,
): Promise<{ header: Header; body: Uint8Array }> {
  const bytes = Buffer.from(object.buffer as ArrayBuffer, object.byteOffset, object.byteLength);
  const preamble = bytes.subarray(0, preambleBytes);
  const content = bytes.subarray(contentOffset);
  checkPreamble(path, bytes);
  checkKey(path, preamble, key);
  try {
    const compressed = key === undefined ? content : await crypt('decrypt', key, { path, preamble, content });
    const size = preamble.readUInt32LE(8);
    const decompress = size <= maxInlineBytes ? zlib.zstdDecompressSync : decompressElsewhere;
    const plain = await decompress(compressed, { chunkSize: size + 64, maxOutputLength: size });
    const bodyOffset = 4 + plain.readUInt32LE(0);
    const header = JSON.parse(plain.toString('utf8', 4, bodyOffset), decodeBytes);
    return { header, body: plain.subarray(bodyOffset) };
  } catch (cause) {
    throw damaged(path, cause);
  }
}

function checkPreamble(path: string, object: Buffer): void {
  if (object.length < contentOffset || !object.subarray(0, magic.length).equals(magic)) {
    throw damaged(path);
  }
  const objectVersion = object.readUInt8(4);
  if (objectVersion > version) {
    throw newerFormat('backup', path, objectVersion, version);
  }
  const expected = checksum(path, object.subarray(0, preambleBytes), object.subarray(contentOffset));
  if (object.readUInt32LE(preambleBytes) !== expected || object.readUInt32LE(8) > maxContentBytes) {
    throw damaged(path);
  }
}

function checkKey(path: string, preamble: Buffer, key: Uint8Array | undefined): void {
  const isEncrypted = preamble.readUInt8(5) === 1;
  if (isEncrypted && key === undefined) {
    throw new QuorateError('BACKUP_KEY_REQUIRED', `${path} is encrypted`);
  }
  // Otherwise, a forged object could replace an encrypted one.
  if (!isEncrypted && key !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${path} is not encrypted, but there is a key`, {
      hint: 'Read this backup without the key. To encrypt from now on, back up to another folder or prefix.',
    });
  }
  if (key !== undefined && !keyId(key).equals(preamble.subarray(12, 20))) {
    throw new QuorateError('BACKUP_KEY_REQUIRED', `${path} is encrypted with another key`);
  }
}

interface Encryption {
  readonly path: string;
  readonly preamble: Buffer<ArrayBuffer>;
  readonly content: Buffer<ArrayBuffer>;
}

/** Runs on another thread, unlike `createCipheriv`. */
async function crypt(action: 'encrypt' | 'decrypt', key: Uint8Array, data: Encryption): Promise<Buffer> {
  const secret = await webcrypto.subtle.importKey('raw', Uint8Array.from(key), 'AES-GCM', false, [action]);
  const additionalData = Buffer.concat([data.preamble, Buffer.from(data.path)]);
  const algorithm = { name: 'AES-GCM', iv: data.preamble.subarray(20, 32), additionalData };
  return Buffer.from(await webcrypto.subtle[action](algorithm, secret, data.content));
}

function keyId(key: Uint8Array): Buffer {
  return createHmac('sha256', key).update('ID of a backup key').digest().subarray(0, 8);
}

function checksum(path: string, preamble: Buffer, content: Buffer): number {
  return zlib.crc32(content, zlib.crc32(preamble, zlib.crc32(path)));
}

function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
}

function damaged(path: string, cause?: unknown): QuorateError {
  return new QuorateError('BACKUP_CORRUPT', `${path} is damaged`, { cause, details: { object: path } });
}

/** `this` has the value as it was before `Buffer.toJSON`. */
function encodeBytes(this: Readonly<Record<string, unknown>>, name: string, value: unknown): unknown {
  const original = this[name];
  return original instanceof Uint8Array ? { base64: Buffer.from(original).toString('base64') } : value;
}

function decodeBytes(_name: string, value: unknown): unknown {
  if (typeof value === 'object' && value !== null && 'base64' in value && typeof value.base64 === 'string') {
    return Uint8Array.from(Buffer.from(value.base64, 'base64'));
  }
  return value;
}

const keyBytes = 32;
const hint = 'Create a key with `(umask 077; openssl rand -hex 32 > backup.key)`, and keep a copy in another place.';

/** Reads the key of encrypted backups: 32 bytes as they are, in hex or in base64. @throws QuorateError INVALID_ARGUMENT, IO_ERROR */
export function readKeyFile(filePath: string): Uint8Array {
  const content = Buffer.from(nodeFileSystem.readFileSync(filePath));
  if (isReadableByOthers(filePath)) {
    throw new QuorateError('INVALID_ARGUMENT', `every user of this machine can read the key file ${filePath}`, {
      hint: `Protect it: chmod 600 ${filePath}`,
    });
  }
  const key = decodeKey(content);
  if (key.length !== keyBytes) {
    throw new QuorateError('INVALID_ARGUMENT', `the key file ${filePath} does not contain ${keyBytes} bytes`, { hint });
  }
  return Uint8Array.from(key);
}

function decodeKey(content: Buffer): Buffer {
  const text = content.toString('latin1').trim();
  if (/^[0-9a-f]{64}$/i.test(text)) {
    return Buffer.from(text, 'hex');
  }
  return /^[a-z0-9+/]{43}=$/i.test(text) ? Buffer.from(text, 'base64') : content;
}
