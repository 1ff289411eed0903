/** Filters the history of a node, such as its elections and problems, by the permissions of the user who asks for it. */
import type { Event } from '../../../proto/interface.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { everyDatabase } from '../../clients/auth/permissions.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/** Maximum number of databases that an event names in an answer. */
const maxNamedDatabases = 3;

/**
 * The events of a node that a user may see: those about databases that the user can read. Events about the node itself need permission to
 * read all databases.
 */
export function visibleEvents({ history, identity: { nodeName } }: Node, reader: Identity, database: string): Event[] {
  const mayReadAll = reader.may(everyDatabase, 'read');
  return history.list().flatMap((event): Event[] => {
    const names = event.databases.filter((name) => (database === '' || name === database) && reader.may(name, 'read'));
    const isAboutNode = event.databases.length === 0 && database === '';
    if (names.length === 0 && !(isAboutNode && mayReadAll)) {
      return [];
    }
    const count = mayReadAll && database === '' ? event.count : names.length;
    return [{ ...event, node: nodeName, databases: names.slice(0, maxNamedDatabases), count }];
  });
}
