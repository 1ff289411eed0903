import { QuorateError } from '../errors/interface.ts';

/** A position in the history of a database. */
export interface Position {
  readonly term: number;
  readonly txId: number;
}

const tokenPattern = /^q1-([0-9a-z]{1,11})-([0-9a-z]{1,11})$/;

/** Encodes a position as the opaque token that clients keep and send back. */
export function encodePosition(position: Position): string {
  return `q1-${position.term.toString(36)}-${position.txId.toString(36)}`;
}

/** @throws QuorateError INVALID_ARGUMENT for an invalid token */
export function decodePosition(token: string): Position {
  const match = tokenPattern.exec(token);
  const term = Number.parseInt(match?.[1] ?? '', 36);
  const txId = Number.parseInt(match?.[2] ?? '', 36);
  if (!Number.isSafeInteger(term) || !Number.isSafeInteger(txId)) {
    throw new QuorateError('INVALID_ARGUMENT', `not a position token: ${token.slice(0, 40)}`, {
      hint: 'Pass a token exactly as a write or position() returned it.',
    });
  }
  return { term, txId };
}

/** Returns the later of two positions. After a failover that lost transactions, a higher term may come with a lower number. */
export function laterPosition<A extends Position, B extends Position>(a: A, b: B): A | B {
  return b.term > a.term || (b.term === a.term && b.txId > a.txId) ? b : a;
}

/** Start of a term in the history of one database. */
export interface TermStart {
  readonly term: number;
  /** First transaction of the term. */
  readonly txId: number;
}

/** The history of a copy, as visible to its readers. */
export interface VisibleHistory {
  readonly appliedTxId: number;
  /** Term starts up to that transaction, oldest first; at most `maxTermStarts`. */
  readonly termStarts: readonly TermStart[];
}

/** Number of term starts that a database remembers. A position of an older term counts as shown. */
export const maxTermStarts = 256;

/** `ahead`: not yet visible. `replaced`: lost in a failover, never visible. */
export type Presence = 'shown' | 'ahead' | 'replaced';

/**
 * Finds out whether a copy shows the transaction of a position.
 *
 * The number alone is not enough: after a failover that lost transactions, the next primary reuses their numbers. Since a term
 * has one primary, number and term together identify a transaction. A position without a term (0) is compared by number only.
 */
export function locate({ txId, term }: Position, { appliedTxId, termStarts }: VisibleHistory): Presence {
  const latest = termStarts.at(-1)?.term ?? 0;
  if (txId === 0 || term === 0 || term === latest) {
    return txId <= appliedTxId ? 'shown' : 'ahead';
  }
  if (term > latest) {
    return 'ahead';
  }
  const next = termStarts.findIndex((start) => start.term > term);
  const isBeforeNext = txId < (termStarts[next] as TermStart).txId;
  const isOwnTermHere = next === 0 || termStarts[next - 1]?.term === term;
  return isBeforeNext && isOwnTermHere ? 'shown' : 'replaced';
}

/** Returns the term of a transaction in this history; 0 if unknown. */
export function termAt(txId: number, termStarts: readonly TermStart[]): number {
  return termStarts.findLast((start) => start.txId <= txId)?.term ?? 0;
}
