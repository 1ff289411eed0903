/** Checks whether a replica may become primary if its database copies rows from another one. */
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { readMergedTransaction, sourceDatabaseNameOf } from '../../../sqlite/interface.ts';
import type { OtherDatabase } from '../services/node-services.ts';

/** Whether a database is a hub, member, publication or collection, or a replica of one, which would exchange rows once it is primary. */
export function hasMultiPrimaryRole({ merging, gauges }: Database): boolean {
  return merging.part() !== undefined || gauges.isPartial;
}

/**
 * Whether a replica has only a part of a database that is not on this node. Then it must not become primary: nothing would
 * update it, and applications would take it for the whole database.
 */
export function lacksSource(replica: Database, find: (name: string) => OtherDatabase | undefined): boolean {
  const { name, gauges, filePath, merging } = replica;
  const part = gauges.isPartial ? merging.part() : undefined;
  if (part === undefined) {
    return false;
  }
  const source = sourceDatabaseNameOf(part) ?? name;
  // An unrelated database can have the name of the source, so check by its id that rows were pulled from it.
  const { databaseId } = (source !== name && find(source)) || {};
  return databaseId === undefined || readMergedTransaction(filePath, databaseId).txId === 0;
}

export function partialCopyCannotLeadError(name: string): QuorateError {
  return new QuorateError(
    'WRONG_ROLE',
    `${name} contains only a part of another database, so it cannot become primary`,
    {
      hint: `To end the subscription and keep the content as an ordinary database: quorate multi leave ${name}`,
    },
  );
}
