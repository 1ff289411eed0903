/**
 * The commands that create, change and verify publications, and that add and remove the sources of collections. Both get their rows by
 * pulling them from a source (`Merging.pullChanges`).
 */
import {
  Database,
  type DatabaseContext,
  firstTerm,
  type PullOptions,
  type PullReport,
} from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type {
  PublicationRequest,
  SourceRequest,
  VerifyPublicationRequest,
  VerifyPublicationResponse,
} from '../../../proto/interface.ts';
import {
  type CollectedSource,
  collectionStatements,
  hasSubscriberTables,
  type Publication,
  publicationStatements,
  withSubscriberTables,
} from '../../../sqlite/interface.ts';
import { checkDatabaseName } from '../../basics/settings/follow-settings.ts';
import { sourceDatabaseOf } from '../../basics/settings/specification.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { forgetGrantsInCluster } from './placed-lifecycle.ts';

/** A database with the name of one on other nodes would never be served, and be set aside. @throws QuorateError DATABASE_EXISTS */
async function requireUnusedName(
  { groups, databases }: Pick<Node, 'groups' | 'databases'>,
  name: string,
): Promise<void> {
  checkDatabaseName(name);
  groups?.refuseCollectionName(name);
  const placement = groups?.placement;
  const isKnown = !databases.has(name) && placement?.cluster.systemGroup && placement.cluster.groupOf(name);
  if (isKnown || (await placement?.locate(name)) !== undefined) {
    throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists on other nodes of the cluster`, {
      hint: `Use another name. To get a copy of that database: quorate group join ${name}`,
    });
  }
}

/** Creates and changes the publications of a node. */
export class PublicationAdministration {
  readonly #node: Pick<Node, 'databases' | 'groups'>;

  constructor(node: Pick<Node, 'databases' | 'groups'>) {
    this.#node = node;
  }

  /**
   * Creates a publication and copies its first rows. `PublicationLink` copies the rest in the background.
   * @throws QuorateError DATABASE_EXISTS, INVALID_ARGUMENT, DISK_FULL …
   */
  async create(request: PublicationRequest): Promise<void> {
    const { databases } = this.#node;
    const managed = databases.get(request.source);
    const statements = publicationStatements(publicationOf(request));
    const settings = { role: 'primary', term: firstTerm, replication: { enabled: false } } as const;
    const createPublication = async (source: Database, context: DatabaseContext) => {
      const { zoneRule } = source.settings;
      await using database = await Database.create(context, { ...settings, ...(zoneRule && { zoneRule }) });
      await database.writer.transact(statements);
      // Reopening makes the database read from its content that it is a publication.
      await database.leadership.reopen();
      // With `yieldsDuringCopy`, this returns after the first portion of a long copy.
      await database.merging.pullChanges(source, { isPublicationOrCollection: true, yieldsDuringCopy: true });
    };
    await requireUnusedName(this.#node, request.database);
    // `use` keeps the source open meanwhile. The new database has the state `importing` until its folder is filled.
    await managed.use((source) =>
      databases.add(request.database, 'importing', (context) => createPublication(source, context)),
    );
    await this.#node.groups?.placement?.recordLinks();
  }

  /** Changes what a publication contains. @throws QuorateError WRONG_ROLE, INVALID_ARGUMENT … */
  async change(request: PublicationRequest): Promise<void> {
    const { database, source } = request;
    const definition = publicationOf(request);
    const managed = this.#node.databases.get(database);
    // Changes of the definition of a publication run one at a time.
    await managed.publicationChangeQueue.run(async () => {
      // Without records, `subscriberScope` only reads the current definition of the publication.
      const { publication: current } = (await this.#requirePublication(database, source)).subscriberScope(
        new Uint8Array(),
      );
      // Subscribers that write need the tables of members and conflicts, so the new definition keeps them.
      await this.#pull(request, {
        publication: hasSubscriberTables(current) ? withSubscriberTables(database, definition) : definition,
      });
    });
    managed.following.publication?.retry();
  }

  /**
   * Compares a publication with its source, and corrects rows that differ.
   * @throws QuorateError WRONG_ROLE
   */
  async verify(request: VerifyPublicationRequest): Promise<VerifyPublicationResponse> {
    const { database } = request;
    const { databases } = this.#node;
    await databases.wake(database);
    const { part } = databases.get(database).specification;
    if (part?.kind !== 'collection') {
      return (await this.#pull(request, { comparesAllRows: true })).compared;
    }
    let rows = 0;
    let different = 0;
    for (const name of part.sources) {
      const source = sourceDatabaseOf({ database, source: name });
      const { compared } = await this.#pull(request, { comparesAllRows: true, source: { name } }, source);
      rows += compared.rows;
      different += compared.different;
    }
    return { rows, different };
  }

  async #pull(
    { database: name, source }: VerifyPublicationRequest,
    options: PullOptions,
    sourceDatabase: string = source,
  ): Promise<PullReport> {
    const merging = await this.#requirePublication(name, source);
    return await merging.pullChanges(await this.#node.databases.wake(sourceDatabase), {
      ...options,
      isPublicationOrCollection: true,
    });
  }

  /** @throws QuorateError WRONG_ROLE */
  async #requirePublication(name: string, source: string): Promise<Database['merging']> {
    const { databases } = this.#node;
    const { merging } = await databases.wake(name);
    if (databases.get(name).following.publication?.source !== source) {
      throw new QuorateError('WRONG_ROLE', `${name} on this server is not a publication of ${source}`, {
        hint: `Run this on the primary of ${name}. To list the publications of a server: quorate publication list ${source}`,
      });
    }
    return merging;
  }
}

/** @throws QuorateError INVALID_ARGUMENT */
function publicationOf({ source, tables }: PublicationRequest): Publication {
  if (tables.length === 0) {
    throw new QuorateError('INVALID_ARGUMENT', 'a publication needs at least one table', {
      hint: `Example: --table "customer where region = 'eu'"`,
    });
  }
  return {
    source,
    tables: tables.map(({ columns, ...table }) => ({ ...table, ...(columns.length > 0 && { columns }) })),
  };
}

/** Error for a change of the sources of a database that is no collection. */
export function notCollectionError(name: string): QuorateError {
  return new QuorateError('WRONG_ROLE', `${name} on this server does not collect several sources`, {
    hint: 'Use the name of a new database, or the server that collects them.',
  });
}

/** Adds and removes the sources of databases that collect several. */
export class CollectionAdministration {
  readonly #node: Node;

  constructor(node: Node) {
    this.#node = node;
  }

  /**
   * Adds a source, whose rows follow as soon as its database has content. Creates the database for the first source.
   * @throws QuorateError DATABASE_NOT_FOUND, WRONG_ROLE, DISK_FULL …
   */
  async add(request: SourceRequest): Promise<void> {
    const { databases } = this.#node;
    const { database: name, source } = request;
    databases.get(sourceDatabaseOf(request));
    if (!databases.has(name)) {
      await requireUnusedName(this.#node, name);
      const settings = { role: 'primary', term: firstTerm, replication: { enabled: false } } as const;
      await databases.add(name, 'importing', async (context) => {
        await using database = await Database.create(context, settings);
        await database.writer.transact(collectionStatements(source));
      });
      await this.#node.groups?.placement?.recordLinks();
      await this.#node.groups?.announceCollections();
      return;
    }
    const { part } = databases.get(name).specification;
    if (part?.kind !== 'collection' || !part.sources.includes(source)) {
      // `empty` adds the source without rows.
      await this.#changeSources(name, async (changeSource) => await changeSource({ name: source, change: 'empty' }));
    }
  }

  /**
   * Removes a source with its rows and its replica. With the last source, the database is deleted.
   * @throws QuorateError DATABASE_NOT_FOUND, WRONG_ROLE …
   */
  async remove(request: SourceRequest): Promise<void> {
    const replica = sourceDatabaseOf(request);
    await this.#node.databases.deleteSourceReplica(replica, request.database, () => this.#removeSource(request));
  }

  async #removeSource({ database: name, source }: SourceRequest): Promise<void> {
    const { databases } = this.#node;
    const wasLastSource = await this.#changeSources(name, async (changeSource, sources) => {
      if (!sources.includes(source)) {
        throw new QuorateError('INVALID_ARGUMENT', `${name} has no source ${source}`, {
          hint: `It has: ${sources.join(', ')}`,
        });
      }
      if (sources.length > 1) {
        // `empty` deletes its rows, and `removed` the source itself. After an interruption in between, its rows come back.
        await changeSource({ name: source, change: 'empty' });
        await changeSource({ name: source, change: 'removed' });
      }
      return sources.length === 1;
    });
    if (wasLastSource) {
      await this.#node.backupExpiry.recordDeletion(name, () => databases.delete(name));
      await this.#node.groups?.announceCollections();
      await forgetGrantsInCluster(this.#node, name);
    }
  }

  /** Runs an action that changes the sources of a collection, while the collection pulls no rows. */
  #changeSources<Result>(
    name: string,
    action: (
      changeSource: (source: CollectedSource) => Promise<unknown>,
      sources: readonly string[],
    ) => Promise<Result>,
  ): Promise<Result> {
    const managed = this.#node.databases.get(name);
    return managed.reconfigure(async (database) => {
      const { part } = managed.specification;
      if (part?.kind !== 'collection') {
        throw notCollectionError(name);
      }
      // Adding or removing a source reads no rows from it, so the collection itself is passed in its place.
      return await action(
        (source) => database.merging.pullChanges(database, { source, isPublicationOrCollection: true }),
        part.sources,
      );
    });
  }
}
