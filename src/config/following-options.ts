import { defineOptions, option } from './option.ts';
import { second } from './units.ts';

/** Limits of the client that follows the primary: arguments of `connect`, not flags. */
export const followingOptions = defineOptions('Limits of the following client', {
  timeoutMs: option.duration(
    { default: 30 * second, min: 1 },
    'Time limit for a whole operation: waiting for a primary, all attempts, and checking whether a write was committed.',
  ),
  attemptTimeoutMs: option.duration({ default: 10 * second, min: 1 }, 'Time limit for one attempt on one node.'),
  connectTimeoutMs: option.duration(
    { default: 3 * second, min: 1 },
    'Time limit for connecting to a node, logging in, or asking it which node is primary.',
  ),
  sessionWaitMs: option.duration(
    { default: 500, min: 1 },
    'How long a node may take to catch up with the session before the next node is tried.',
  ),
  topologyIntervalMs: option.duration(
    { default: 5 * second, min: 10 },
    'How often all nodes are asked which one is primary, as long as the client is in use and nothing fails.',
  ),
  probeIntervalMs: option.duration(
    { default: 300, min: 10 },
    'Interval for asking another node whether the primary has changed, while a request to the primary is unanswered.',
  ),
  pingIntervalMs: option.duration(
    { default: 2 * second, min: 10 },
    'How often each connection is pinged; it is closed when nothing has arrived since the previous ping.',
  ),
  idleTimeoutMs: option.duration(
    { default: 60 * second, min: 10 },
    'A connection that no client has used for this time is closed, at the latest after twice this time.',
  ),
  backoffInitialMs: option.duration(
    { default: 50, min: 1 },
    'Delay before the first retry; doubles with each retry, with jitter.',
  ),
  backoffMaxMs: option.duration({ default: 2 * second, min: 1 }, 'Longest delay between two attempts.'),
  exclusionInitialMs: option.duration(
    { default: 500, min: 1 },
    'How long reads avoid a node after a failure; doubles with each further failure.',
  ),
  exclusionMaxMs: option.duration({ default: 30 * second, min: 1 }, 'Longest time that reads avoid a node.'),
  maxOperations: option.integer(
    { default: 10_000, min: 1, max: 10_000_000 },
    'Maximum number of operations running or waiting; more are refused with OVERLOADED.',
  ),
  maxStreams: option.integer(
    { default: 128, min: 1, max: 100_000 },
    'Maximum number of concurrent operations per node; others wait.',
  ),
  maxNodes: option.integer(
    { default: 64, min: 1, max: 1_000 },
    'Maximum number of nodes the client keeps track of; others are ignored.',
  ),
});
