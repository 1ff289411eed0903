/** Positions in the history of a database, their tokens for clients, and comparisons. */
export {
  decodePosition,
  encodePosition,
  laterPosition,
  locate,
  maxTermStarts,
  type Position,
  type Presence,
  type TermStart,
  termAt,
  type VisibleHistory,
} from './position.ts';
