/**
 * Copies a few bytes that may be kept for long, such as a hash or an id. A view keeps its whole buffer alive, and so does the result of
 * `Buffer.from`, which is a view of Node's shared pool of up to 64 KiB. `postMessage` also copies that whole buffer.
 */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.alloc(bytes.length);
  copy.set(bytes);
  return copy;
}
