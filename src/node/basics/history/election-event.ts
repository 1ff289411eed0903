/** Turns the outcome of an election of a primary into a readable event for the history of the node. */
import type { Decision } from '../../../cluster/interface.ts';
import type { NewEvent } from './node-history.ts';
import { shortDurationText } from './short-duration-text.ts';

/**
 * Describes an election for the node's history. Returns undefined if it is not worth an entry: the same member continues after an idle
 * time, or the candidate has yielded to a better one.
 */
export function electionEvent(decision: Decision): NewEvent | undefined {
  const { database, candidate, refusal, previousLeader, votes, mayLose, timings } = decision;
  const databases = [database];
  if (refusal?.rule === 'better-member') {
    return undefined;
  }
  if (refusal !== undefined) {
    const text = `${candidate} did not become primary`;
    return { kind: 'refused', level: 'note', text, detail: `${refusal.message}.`, databases };
  }
  const previousPrimary = votes.find(({ nodeId }) => nodeId === previousLeader)?.name;
  const losesNothing = mayLose === 0 && decision.isLossUnknown !== true;
  if (previousPrimary === undefined && losesNothing) {
    return undefined;
  }
  const tookMs = Object.values(timings).reduce((sum, ms) => sum + ms, 0);
  return {
    kind: 'elected',
    level: losesNothing ? 'note' : 'at-risk',
    text:
      previousPrimary === undefined
        ? `${candidate} became primary`
        : `${candidate} replaced ${previousPrimary} as primary`,
    detail: `${causeText(decision, previousPrimary)} The election took ${shortDurationText(tookMs)}. ${lossText(decision)}`,
    databases,
  };
}

function lossText({ mayLose, isLossUnknown }: Decision): string {
  if (mayLose > 0) {
    const later = isLossUnknown ? ', and any that followed the last heartbeat' : '';
    return `Up to ${mayLose} ${mayLose === 1 ? 'transaction' : 'transactions'} may be lost${later}.`;
  }
  return isLossUnknown ? 'Transactions that only the missing members have are lost.' : 'Nothing was lost.';
}

function causeText({ kind, silentMs, resigned, reason }: Decision, previousPrimary = 'The old primary'): string {
  if (reason !== undefined) {
    return `${reason}.`;
  }
  if (kind === 'automatic') {
    return `${previousPrimary} ${resigned === true ? 'gave up the role, as when it is stopped' : `was silent for ${shortDurationText(silentMs)}`}.`;
  }
  return `Somebody asked for it${kind === 'forced' ? ', and forced it' : ''}.`;
}
