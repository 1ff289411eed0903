/** Interface of the `changes` layer: streams of the committed changes of a database, with complete rows. */
export { ChangeStreams, type ChangeStreamsOptions } from './change-streams.ts';
export {
  keepsCopy,
  lacksRows,
  missing,
  positionOf,
  withCopyMark,
  withoutCopyMark,
  withoutRows,
} from './change-token.ts';
export { type ChangeLimits, defaultChangeLimits } from './limits.ts';
export type { ChangeMessage, ChangeRequest, ChangeStream } from './types.ts';
