/**
 * The inner loop of distances between 32-bit vectors, in WebAssembly SIMD. It is assembled here, so that no build step is needed:
 * https://webassembly.github.io/spec/core/binary/instructions.html
 */
import { maxDimensions } from './vector-format.ts';

export const lanes = 4;
const laneBytes = lanes * Float32Array.BYTES_PER_ELEMENT;

/** The sums over the elements of two vectors, in the order in which the kernel stores them: a·b, a², b², (a − b)². */
export const sumCount = 4;

/** Offsets in the memory, in elements. The sums are at its start, each with its four lanes. */
export const queryAt = sumCount * lanes;
export const rowsAt = queryAt + maxDimensions;

const pageBytes = 65_536;
const pages = Math.ceil(((rowsAt + maxDimensions) * Float32Array.BYTES_PER_ELEMENT) / pageBytes);

const types = { i32: 0x7f, v128: 0x7b, function: 0x60, empty: 0x40 } as const;
const sections = { type: 1, function: 3, memory: 5, export: 7, code: 10 } as const;
const control = { block: 0x02, loop: 0x03, end: 0x0b, branch: 0x0c, branchIf: 0x0d } as const;
const i32 = { constant: 0x41, add: 0x6a, atLeast: 0x4f } as const;
const f32x4 = { add: [0xfd, 0xe4, 0x01], subtract: [0xfd, 0xe5, 0x01], multiply: [0xfd, 0xe6, 0x01] } as const;
const v128 = { load: [0xfd, 0x00, 0, 0], store: [0xfd, 0x0b, 0, 0] } as const;

/** The first three are the parameters, which are offsets in bytes. */
const locals = { aAt: 0, aEnd: 1, bAt: 2, a: 3, b: 4, difference: 5, firstSum: 6 } as const;

type Bytes = readonly number[];

const get = (local: number): Bytes => [0x20, local];
const set = (local: number, ...value: Bytes[]): Bytes => [...value.flat(), 0x21, local];
/** Precedes bytes by their number, in two bytes of LEB128. */
const sized = (bytes: Bytes): Bytes => [(bytes.length & 0x7f) | 0x80, bytes.length >> 7, ...bytes];

function kernelBody(): Bytes {
  const { aAt, aEnd, bAt, a, b, difference, firstSum } = locals;
  const factors = [
    [a, b],
    [a, a],
    [b, b],
    [difference, difference],
  ] as const;
  const step = [
    [...get(aAt), ...get(aEnd), i32.atLeast, control.branchIf, 1],
    set(a, get(aAt), v128.load),
    set(b, get(bAt), v128.load),
    set(difference, get(a), get(b), f32x4.subtract),
    ...factors.map(([one, other], sum) =>
      set(firstSum + sum, get(firstSum + sum), get(one), get(other), f32x4.multiply, f32x4.add),
    ),
    ...[aAt, bAt].map((offset) => set(offset, get(offset), [i32.constant, laneBytes, i32.add])),
    [control.branch, 0],
  ];
  return [
    [1, firstSum + sumCount - a, types.v128],
    [control.block, types.empty, control.loop, types.empty, ...step.flat(), control.end, control.end],
    ...factors.map((_, sum) => [i32.constant, sum * laneBytes, ...get(firstSum + sum), ...v128.store]),
    [control.end],
  ].flat();
}

function moduleBytes(): Uint8Array<ArrayBuffer> {
  const section = (id: number, ...entries: Bytes[]) => [id, ...sized([entries.length, ...entries.flat()])];
  const exported = (name: string, kind: number) => [...sized([...Buffer.from(name)]), kind, 0];
  return new Uint8Array([
    ...Buffer.from('\0asm\x01\0\0\0'),
    ...section(sections.type, [types.function, 3, types.i32, types.i32, types.i32, 0]),
    ...section(sections.function, [0]),
    ...section(sections.memory, [0, pages]),
    ...section(sections.export, exported('sum', 0), exported('memory', 2)),
    ...section(sections.code, sized(kernelBody())),
  ]);
}

export interface SumKernel {
  readonly memory: Float32Array;
  /** Stores the sums of two vectors in the memory, whose length is a multiple of `lanes`. The offsets are in bytes. */
  sum(aAt: number, aEnd: number, bAt: number): void;
}

/** The part of the global that is used here; the types of Node.js lack it. */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { exports: Pick<SumKernel, 'sum'> & { memory: { buffer: ArrayBuffer } } };
};

/** Undefined where Node.js runs without WebAssembly, or cannot reserve its address space. */
export function createSimdKernel(): SumKernel | undefined {
  try {
    const { memory, sum } = new WebAssembly.Instance(new WebAssembly.Module(moduleBytes())).exports;
    return { memory: new Float32Array(memory.buffer), sum };
  } catch {
    return undefined;
  }
}

/** Rounds after each operation as the SIMD kernel does, so that all nodes compute the same generated columns (I7). */
export function createScalarKernel(): SumKernel {
  const memory = new Float32Array(rowsAt + maxDimensions);
  const add = (at: number, product: number) => {
    memory[at] = (memory[at] as number) + Math.fround(product);
  };
  const sum = (aAt: number, aEnd: number, bAt: number) => {
    memory.fill(0, 0, queryAt);
    const others = new Float32Array(memory.buffer, bAt);
    for (const [index, a] of new Float32Array(memory.buffer, aAt, (aEnd - aAt) / memory.BYTES_PER_ELEMENT).entries()) {
      const b = others[index] as number;
      const difference = Math.fround(a - b);
      const lane = index % lanes;
      add(lane, a * b);
      add(lanes + lane, a * a);
      add(2 * lanes + lane, b * b);
      add(3 * lanes + lane, difference * difference);
    }
  };
  return { memory, sum };
}
