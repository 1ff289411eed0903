import { checkOptions, flag, type OptionRules, object, oneOf, text } from '../api/interface.ts';
import type { DatabaseChange, UpstreamOptions } from './types.ts';

export const port = {
  accepts: (value: unknown) => Number.isInteger(value) && Number(value) >= 0 && Number(value) <= 65_535,
  hint: 'Use a port number.',
};

const upstreamRules: OptionRules<UpstreamOptions> = {
  host: text,
  port,
  database: text,
  source: text,
  username: text,
  password: text,
  snapshotSchedule: text,
  forwardWrites: flag,
};
const changeRules: OptionRules<DatabaseChange> = {
  role: oneOf('primary', 'replica'),
  force: flag,
  upstream: object,
  replicationEnabled: flag,
  snapshotSchedule: text,
};

/** @throws QuorateError INVALID_ARGUMENT */
export function checkUpstream(upstream: UpstreamOptions): void {
  checkOptions(upstream, upstreamRules, ['host', 'username', 'password']);
}

/** @throws QuorateError INVALID_ARGUMENT */
export function checkChange(change: DatabaseChange): void {
  checkOptions(change, changeRules);
  if (change.upstream !== undefined) {
    checkUpstream(change.upstream);
  }
}

/** Checks options that are names of databases or upstreams. @throws QuorateError INVALID_ARGUMENT */
export function checkNames(
  options: { readonly template?: string | undefined } | { readonly source?: string | undefined },
) {
  checkOptions(options, { template: text, source: text });
}
