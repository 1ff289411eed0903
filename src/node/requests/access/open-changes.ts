/**
 * Entry points for clients of change streams (change data capture): checks their permissions, opens a stream, and stores the position of
 * a named consumer, which is one whose progress the database remembers.
 */
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { refuseSystemDatabase } from '../../basics/settings/database-names.ts';
import type { SubscriptionRequest } from '../../basics/settings/request-types.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import type { ChangeSubscription } from '../../catalog/changes/change-subscriptions.ts';
import { ConsumerPosition, type ConsumerPositionOptions } from '../../catalog/changes/consumer-position.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { writerOf } from '../../topology/routing/writers.ts';

/** The length of a consumer's name is limited, because it appears in the status and in metrics. */
const maxNameLength = 100;

/**
 * Opens a change stream for a user. A named consumer needs permission to write, because its position is stored in the database.
 * @throws QuorateError PERMISSION_DENIED, OVERLOADED, CHANGES_EXPIRED, INVALID_ARGUMENT, DATABASE_NOT_FOUND …
 */
export async function openChangeStream(
  node: Node,
  name: string,
  identity: Identity,
  { consumer, ...request }: SubscriptionRequest,
): Promise<ChangeSubscription> {
  refuseSystemDatabase(name);
  const checkPermissions = () => {
    identity.require(name, 'read');
    return consumer === undefined ? undefined : identity.require(name, 'write');
  };
  checkPermissions();
  await node.awaitContent(name);
  const managedDatabase = node.databases.get(name);
  const watch = (end: (error: QuorateError) => void) => {
    const unwatch = node.security.permissionWatch.add({ check: checkPermissions, end });
    // The database is kept from being closed as idle while the stream is open.
    const release = managedDatabase.keepOpen();
    return () => {
      unwatch();
      release();
    };
  };
  return await managedDatabase.use((database) => {
    const position =
      consumer === undefined
        ? undefined
        : createConsumerPosition(node, database, identity, { name: consumer, request });
    const historyStartMs = identity.historyStartMs(name);
    return node.changeStreams.open({
      database,
      user: identity.user,
      historyStartMs,
      request,
      position,
      watchPermissions: watch,
    });
  });
}

/**
 * Stores the position of a named consumer, for clients that cannot acknowledge changes within their stream.
 * @throws QuorateError PERMISSION_DENIED, INVALID_ARGUMENT, READ_ONLY_REPLICA …
 */
export async function storeConsumerPosition(
  node: Node,
  name: string,
  identity: Identity,
  { consumer = '', after = '' }: SubscriptionRequest,
): Promise<void> {
  refuseSystemDatabase(name);
  identity.require(name, 'write');
  const position = createConsumerPosition(node, await node.databases.wake(name), identity, { name: consumer });
  if (!(await position.store(after))) {
    throw new QuorateError('INVALID_ARGUMENT', `database ${name} has no consumer named ${consumer}`, {
      hint: 'It is created when its first stream is opened.',
    });
  }
}

/**
 * Refuses named consumers on publications and their replicas, which cannot have a table of their own for the positions.
 * @throws QuorateError INVALID_ARGUMENT
 */
function refusePartialDatabase({ name, isPartial }: DatabaseSpecification): void {
  if (isPartial) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${name} takes its rows from another database, so it stores no consumers`,
      {
        hint: 'Use the named consumer on its source. Or leave out the name, store the token of each transaction, and continue with `after`.',
      },
    );
  }
}

function createConsumerPosition(
  node: Node,
  database: Database,
  { user, isNode }: Identity,
  consumer: Pick<ConsumerPositionOptions, 'name' | 'request'>,
): ConsumerPosition {
  const { name } = consumer;
  if (name === '' || name.length > maxNameLength) {
    throw new QuorateError('INVALID_ARGUMENT', `the name of a consumer has 1 to ${maxNameLength} characters`);
  }
  refusePartialDatabase(node.databases.get(database.name).specification);
  // `requireContent` returns the id of the database, and refuses a replica that has not received its content yet.
  const databaseId = database.requireContent();
  return new ConsumerPosition({
    ...consumer,
    databaseId,
    user,
    runtime: node.runtime,
    writer: () => writerOf(node, database, isNode ? 'forwarded' : 'client'),
  });
}
