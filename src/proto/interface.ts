/** The public face of the `proto` layer: the wire messages and service definitions generated from `proto/`; those of etcd apart. */
export * from './bulk-messages.ts';
export * as etcd from './generated/etcd/etcd.ts';
export * from './generated/quorate/v1/activity.ts';
export * from './generated/quorate/v1/admin.ts';
export * from './generated/quorate/v1/backups.ts';
export * from './generated/quorate/v1/cluster.ts';
export * from './generated/quorate/v1/multi.ts';
export * from './generated/quorate/v1/placement.ts';
export * from './generated/quorate/v1/publications.ts';
export * from './generated/quorate/v1/query.ts';
export * from './generated/quorate/v1/recovery.ts';
export * from './generated/quorate/v1/replication.ts';
export * from './generated/quorate/v1/request-fields.ts';
export * from './generated/quorate/v1/users.ts';
export * from './generated/quorate/v1/verification.ts';
