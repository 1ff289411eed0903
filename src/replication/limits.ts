/** Fixed delays and limits of the replication protocol that an upstream and its replicas both rely on. */

/**
 * How long an upstream delays the commit position when no client waits for it, in milliseconds: usually it can be sent with the
 * next records.
 */
export const commitNoticeDelayMs = 1;

/**
 * How long records are collected for a replica while clients wait for others, in milliseconds. With a single writer, sending and
 * confirming each transaction alone would take the processors from the replicas that are waited for.
 */
export const lingerMs = 5;

/** Maximum number of snapshots in a backup that an upstream considers for a replica. */
export const maxBackupSnapshots = 8;

/** Maximum number of traced transactions in one message; replicas do not trace others. */
export const maxMessageTraces = 256;

/**
 * How long a replica delays the report of records that no client waits for, in milliseconds. Only the status of the upstream and the
 * retention of its log depend on it.
 */
export const unawaitedAckDelayMs = 25;
