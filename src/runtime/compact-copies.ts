/** Copies of small values that are kept for long, as in a cache. Without a copy, they could keep much more memory alive than a limit counts. */

/**
 * Copies a few bytes, such as a hash or an id. A view keeps its whole buffer alive, and so does the result of `Buffer.from`, which is a view
 * of Node's shared pool of up to 64 KiB. `postMessage` also copies that whole buffer.
 */
export function unpooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.alloc(bytes.length);
  copy.set(bytes);
  return copy;
}

/**
 * Copies a text. In V8, a slice of a string keeps that whole string alive. Slicing a concatenation makes V8 copy its parts first, whereas
 * `structuredClone` can return a string as it is.
 */
export function unslicedCopy(text: string): string {
  return ` ${text}`.slice(1);
}
