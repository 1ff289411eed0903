/** The random choices with which a scenario is played. */
import { RandomSource } from '../../random-source.ts';

export const maxSizeBytes = 10_000_000;

/** Sizes around the buffers of a stream (64 KiB) and of the gate (1 MiB). */
const edgeSizesBytes = [0, 1, 65_536, 65_537, 1_048_576, 1_048_577, maxSizeBytes];

export const transports = ['tcp', 'tls', 'unix', 'starttls', 'starttls without an answer'] as const;
export const writingStyles = [
  'at once',
  'callbacks',
  'paced',
  'reused buffer',
  'strings',
  'corked',
  'drain',
  'pipeline',
] as const;
export const readingStyles = ['fast', 'slow', 'pausing'] as const;

export type Transport = (typeof transports)[number];
export type WritingStyle = (typeof writingStyles)[number];

/** A scenario ignores the choices that mean nothing for it. */
export interface Plan {
  readonly seed: number;
  readonly scenario: string;
  /** Chooses the content, and where it is cut into pieces. */
  readonly contentSeed: number;
  readonly transport: Transport;
  readonly programIs: 'server' | 'client';
  readonly sizeBytes: number;
  /** The typical size of a write. Large content has larger pieces. */
  readonly pieceBytes: number;
  readonly writing: WritingStyle;
  readonly reading: (typeof readingStyles)[number];
  readonly httpVersion: 1 | 2;
  readonly hasLength: boolean;
  readonly isCompressed: boolean;
}

/** The values that a scenario allows, where it does not allow all. */
export type Choices = { readonly [Name in keyof Plan]?: readonly Plan[Name][] };

/** Returns one plan for each scenario. */
export function plansOf(seed: number, scenarios: Readonly<Record<string, { readonly choices?: Choices }>>): Plan[] {
  const random = new RandomSource(seed);
  const anySize = () => random.int(0, random.pick([1_000, 300_000, 3_000_000, maxSizeBytes]));
  return Object.entries(scenarios).map(([scenario, { choices = {} }]) => ({
    seed,
    scenario,
    contentSeed: random.int(0, 1e9),
    transport: random.pick(choices.transport ?? transports),
    programIs: random.pick(choices.programIs ?? ['server', 'client']),
    sizeBytes: random.pick(choices.sizeBytes ?? (random.chance(0.3) ? edgeSizesBytes : [anySize()])),
    pieceBytes: random.pick(choices.pieceBytes ?? [10, 1_000, 16_384, 65_536, 2_000_000]),
    writing: random.pick(choices.writing ?? writingStyles),
    reading: random.pick(choices.reading ?? readingStyles),
    httpVersion: random.pick(choices.httpVersion ?? [1, 2]),
    hasLength: random.chance(0.5),
    isCompressed: random.pick(choices.isCompressed ?? [false, false, true]),
  }));
}
