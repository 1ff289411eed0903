import { BoundedCache } from './bounded-cache.ts';
import { unslicedCopy } from './compact-copies.ts';
import { isFastPathOn } from './fast-paths.ts';

const maxCachedTexts = 200;
const maxTextLength = 2_000;

/**
 * Caches a pure function of a text, for all connections of this thread. Programs that open a file for each request parse the same texts
 * each time. Callers share the results, and must not change them.
 * @param mayKeep whether the result for a text is small enough to keep
 */
export function cachedByText<Result extends NonNullable<unknown>>(
  parse: (text: string) => Result,
  mayKeep: (text: string) => boolean = () => true,
): (text: string) => Result {
  const results = new BoundedCache<string, Result>(maxCachedTexts);
  const add = (text: string): Result => {
    if (!mayKeep(text)) {
      return parse(text);
    }
    // A slice of a long script would keep all of that script in memory.
    const copy = unslicedCopy(text);
    const result = parse(copy);
    results.set(copy, result);
    return result;
  };
  return (text) => {
    const isCached = text.length <= maxTextLength && isFastPathOn('thread-caches');
    return isCached ? (results.get(text) ?? add(text)) : parse(text);
  };
}
