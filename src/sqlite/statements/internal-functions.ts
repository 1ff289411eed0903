/** The names of the SQL functions through which triggers capture changes. */

/** Captures a change in plain form; returns 1 if it needs the raw form. */
export const captureFunctionName = '_quorate_capture';
/** Captures a change in raw form. */
export const captureRawFunctionName = '_quorate_capture_raw';
/** Captures a part of a change in raw form, for tables with many columns; the first argument is the number of the part. */
export const storeChunkFunctionName = '_quorate_capture_part';
/** Completes a change whose values were passed as parts; the further arguments are the results of those calls. */
export const captureChunksFunctionName = '_quorate_capture_parts';
/** Offers a change to the extension; returns 0 if it must be passed to the functions above. */
export const nativeEncodeFunctionName = '_quorate_encode';

/** Whether the running statement may replace rows. */
export const mayReplaceFunctionName = '_quorate_replacing';

/** Reports progress while rows are spilled to disk, once for this many of them. */
export const spillProgressFunctionName = '_quorate_spill_progress';
export const rowsPerProgressReport = 64;

/** SQLite calls this while it counts violations of deferred foreign keys; see `DeferredForeignKeys`. */
export const deferredProbeFunctionName = '_quorate_deferred';

/** Internal functions, which clients' statements may not call. */
export const internalFunctionNames: ReadonlySet<string> = new Set([
  mayReplaceFunctionName,
  captureFunctionName,
  captureRawFunctionName,
  storeChunkFunctionName,
  captureChunksFunctionName,
  nativeEncodeFunctionName,
  deferredProbeFunctionName,
  spillProgressFunctionName,
]);
