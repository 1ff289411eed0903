import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DatabaseSettings } from '../../../database/interface.ts';
import { DatabaseSpecification } from './specification.ts';

const upstream = { host: 'hub', port: 3322, database: 'shop', username: 'u', password: 'p' };
const primary: DatabaseSettings = { role: 'primary', term: 1, replication: { enabled: false } };
const replica: DatabaseSettings = { role: 'replica', term: 1, replication: { enabled: true, upstream } };
const group = { id: 'shop' };

const databases: Record<string, Omit<ConstructorParameters<typeof DatabaseSpecification>[0], 'name'>> = {
  primary: { settings: primary },
  'primary of a group': { settings: { ...primary, group } },
  hub: { settings: primary, part: { kind: 'hub', slot: 0 } },
  member: { settings: primary, part: { kind: 'member', slot: 1, hub: 'shop-hub', isSubscriber: false } },
  'subscriber that writes': {
    settings: primary,
    part: { kind: 'member', slot: 1, hub: 'shop-hub', isSubscriber: true },
  },
  publication: { settings: primary, part: { kind: 'publication', source: 'all' } },
  collection: { settings: primary, part: { kind: 'collection', sources: ['eu', 'us'] } },
  replica: { settings: replica },
  'replica in a group': { settings: { ...replica, group } },
  // It keeps what it was when it was primary.
  'replica of a hub': { settings: replica, part: { kind: 'hub', slot: 0 } },
  subscriber: { settings: replica, isPartial: true },
  'replica that forwards writes': {
    settings: { ...replica, replication: { ...replica.replication, forwardWrites: true } },
  },
  'replica with a schedule': {
    settings: { ...replica, replication: { ...replica.replication, snapshotSchedule: 'every 15m' } },
  },
  'replica without an upstream': { settings: { ...replica, replication: { enabled: false } } },
  unreadable: { settings: undefined },
};

const rules = {
  original: ({ isOriginal }) => isOriginal,
  writes: ({ acceptsWrites }) => acceptsWrites,
  group: ({ mayCreateGroup }) => mayCreateGroup,
  follows: (one) => one.upstream !== undefined,
  feed: ({ acceptsExternalReplicator }) => acceptsExternalReplicator,
  rows: ({ hasOwnRows }) => hasOwnRows,
  partial: (one) => one.isPartial,
  active: ({ isAlwaysActive }) => isAlwaysActive,
} satisfies Record<string, (specification: DatabaseSpecification) => boolean>;

test('each kind of database has its rules', () => {
  const table = Object.entries(databases).map(([name, described]) => {
    const specification = new DatabaseSpecification({ name: 'shop', ...described });
    const marks = Object.entries(rules).map(([rule, holds]) => (holds(specification) ? rule : '').padEnd(rule.length));
    return `${name.padEnd(30)}${marks.join(' ')}`.trimEnd();
  });
  assert.deepEqual(table, [
    'primary                       original writes group              rows',
    'primary of a group            original writes                    rows',
    'hub                           original writes group              rows         active',
    'member                        original writes group              rows         active',
    'subscriber that writes        original writes group              rows partial active',
    'publication                   original writes group                   partial active',
    'collection                    original writes                         partial active',
    'replica                                             follows',
    'replica in a group            original writes       follows',
    'replica of a hub                                    follows',
    'subscriber                                          follows           partial',
    'replica that forwards writes           writes       follows',
    'replica with a schedule                             follows                   active',
    'replica without an upstream                                 feed',
    'unreadable',
  ]);
});

test('a database needs those that it takes its rows from', () => {
  const needs = Object.entries(databases).map(([name, described]) => {
    return [name, new DatabaseSpecification({ name: 'shop', ...described }).sources] as const;
  });
  assert.deepEqual(
    needs.filter(([, sources]) => sources.length > 0),
    [
      ['member', ['shop-hub']],
      ['subscriber that writes', ['shop-hub']],
      ['publication', ['all']],
      ['collection', ['shop-eu', 'shop-us']],
    ],
  );
});
