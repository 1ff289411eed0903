/** Distances between vectors. As in libSQL, they are rounded to 32 bits, and the cosine distance to a vector of zeros is NaN. */
import { createScalarKernel, createSimdKernel, lanes, queryAt, rowsAt, type SumKernel } from './simd-sums.ts';
import type { Vector } from './vector-format.ts';

export type Metric = 'cos' | 'l2';

let sharedKernel: SumKernel | undefined;

function defaultKernel(): SumKernel {
  sharedKernel ??= createSimdKernel() ?? createScalarKernel();
  return sharedKernel;
}

/**
 * The distances from one vector to others of the same type and length.
 * @param rows `count` vectors one after the other, with at most `maxDimensions` elements in all
 */
export function distancesTo(
  metric: Metric,
  query: Vector,
  { rows, count }: { readonly rows: Vector; readonly count: number },
  kernel = defaultKernel(),
): number[] {
  const { memory } = kernel;
  const { length } = query;
  const elementBytes = memory.BYTES_PER_ELEMENT;
  // The kernel sums whole groups of 32-bit elements. All others are added here.
  const summed = query instanceof Float32Array ? length - (length % lanes) : 0;
  if (summed > 0) {
    memory.set(query, queryAt);
    memory.set(rows, rowsAt);
  }
  const distances: number[] = [];
  for (let row = 0; row < count; row += 1) {
    kernel.sum(queryAt * elementBytes, (queryAt + summed) * elementBytes, (rowsAt + row * length) * elementBytes);
    let product = totalOf(memory, 0);
    let querySquares = totalOf(memory, 1);
    let rowSquares = totalOf(memory, 2);
    let differenceSquares = totalOf(memory, 3);
    for (let index = summed; index < length; index += 1) {
      const a = query[index] as number;
      const b = rows[row * length + index] as number;
      product += a * b;
      querySquares += a * a;
      rowSquares += b * b;
      differenceSquares += (a - b) * (a - b);
    }
    distances.push(
      Math.fround(metric === 'l2' ? Math.sqrt(differenceSquares) : 1 - product / Math.sqrt(querySquares * rowSquares)),
    );
  }
  return distances;
}

function totalOf(memory: Float32Array, sum: number): number {
  let total = 0;
  for (let lane = 0; lane < lanes; lane += 1) {
    total += memory[sum * lanes + lane] as number;
  }
  return total;
}
