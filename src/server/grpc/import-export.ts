import type { GroupMember } from '../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  askInTurn,
  checkNewDatabase,
  type Identity,
  type Node,
  noCopyAnswersError,
  refuseRemoteDatabase,
  requestedRule,
  SerialQueue,
} from '../../node/interface.ts';
import type {
  AdminServer,
  CreateDatabaseRequest,
  DatabaseStatus,
  FileChunk,
  ImportDatabaseRequest,
} from '../../proto/interface.ts';
import type { FileHandle } from '../../runtime/interface.ts';
import { removeDatabaseFile } from '../../sqlite/interface.ts';
import { createInGroup, followRequestOf } from './grouped-databases.ts';
import {
  type Access,
  authenticate,
  type Caller,
  callerGone,
  failure,
  type Methods,
  onDatabase,
  peerAddress,
  type RpcContext,
  runAs,
} from './rpc.ts';
import { accepted } from './served-calls.ts';

/** The request to create a database, followed by the parts of its file. */
type Upload = AsyncIterable<ImportDatabaseRequest>;

/** Receives a SQLite file and creates a database from it. */
export function importDatabase(context: RpcContext): AdminServer['importDatabase'] {
  return (call, callback) => {
    const run = async () => {
      const caller = { identity: authenticate(context, call.metadata), address: peerAddress(call) };
      return await runImport(context, call, caller);
    };
    run().then(
      (response) => callback(null, response),
      (error: unknown) => callback(failure(context, error)),
    );
  };
}

const importAccess: Access<CreateDatabaseRequest> = { may: onDatabase('admin'), audit: 'database.import' };

/** Creates a database from a file that arrives over gRPC or HTTP. @throws QuorateError PERMISSION_DENIED, DATABASE_EXISTS, DISK_FULL … */
export async function runImport(
  context: RpcContext,
  upload: Upload,
  { identity, address }: Pick<Caller, 'identity' | 'address'>,
): Promise<DatabaseStatus> {
  const { node } = context;
  const workPath = node.newWorkPath();
  try {
    const check = async (request: CreateDatabaseRequest) => {
      importAccess.may(identity, request);
      await checkImport(node, request, identity);
    };
    const request = await receive(context, upload, { workPath, check });
    return await runAs(context, importAccess, { identity, address, request }, async () => {
      const { database } = request;
      const fill = async () => void (await node.databases.import(database, followRequestOf(request), workPath));
      if (node.databases.has(database)) {
        await fill();
      } else {
        await createInGroup(context, database, fill, await requestedRule(node, request, identity));
      }
      return node.databaseStatus(database);
    });
  } finally {
    removeDatabaseFile(workPath);
  }
}

/** Checks the name and the zones of an import before any of its bytes is stored. @throws QuorateError DATABASE_EXISTS, INVALID_ARGUMENT … */
async function checkImport(node: Node, request: CreateDatabaseRequest, identity: Identity): Promise<void> {
  const { database } = request;
  await node.groups?.creator.settleInterruptedCreation(database);
  await node.databases.checkImport(database);
  const rule = await requestedRule(node, request, identity);
  if (!node.databases.has(database)) {
    return await checkNewDatabase(node, database, rule);
  }
  await refuseRemoteDatabase(node, database);
  if (rule !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `database ${database} exists, so an import cannot set its copies or zones`,
      {
        hint: 'Omit them, or delete the empty database first.',
      },
    );
  }
}

/**
 * Reports a disconnected caller. A disconnect may also look like the normal end of the upload; SQLite then rejects the
 * incomplete file.
 * @throws QuorateError CANCELLED
 */
async function* messagesOf(upload: Upload): AsyncGenerator<ImportDatabaseRequest> {
  try {
    yield* upload;
  } catch (cause) {
    throw callerGone(cause);
  }
}

async function receive(
  context: RpcContext,
  upload: Upload,
  { workPath, check }: { readonly workPath: string; readonly check: (request: CreateDatabaseRequest) => Promise<void> },
): Promise<CreateDatabaseRequest> {
  let create: CreateDatabaseRequest | undefined;
  let file: FileHandle | undefined;
  let sizeBytes = 0;
  try {
    for await (const request of messagesOf(upload)) {
      const { message } = accepted(request);
      if (message?.$case === 'create' && create === undefined) {
        // An import ignores the template, so it must not get its zones either.
        create = { ...message.value, template: undefined };
        await check(create);
        file = context.node.runtime.files.openSync(workPath, 'create');
      } else if (message?.$case === 'chunk' && file !== undefined) {
        context.node.databases.checkDiskForFile(message.value.content.length);
        file.writeSync(message.value.content, sizeBytes);
        sizeBytes += message.value.content.length;
      } else {
        throw new QuorateError('PROTOCOL_ERROR', 'an import must start with one "create" message, followed by chunks');
      }
    }
  } finally {
    file?.closeSync();
  }
  if (create === undefined || sizeBytes === 0) {
    throw new QuorateError('INVALID_ARGUMENT', 'the import contains no file');
  }
  return create;
}

/** Size of a chunk in bytes. */
const chunkBytes = 256 * 1024;

/** Exports a database to a temporary SQLite file and sends it. */
export function exportDatabase({ node }: RpcContext): Methods<AdminServer, 'login'>['exportDatabase'] {
  const turns = new UserTurns();
  return {
    may: onDatabase('admin'),
    audit: 'database.export',
    async stream({ database }, send, { identity, signal }) {
      const members = await node.groups?.placement?.locate(database);
      if (members !== undefined) {
        const relayExport = () => exportFromMember(node, { database, members }, send, signal);
        // The other node sees all relayed exports as those of one user, so a user must not queue several there.
        return await (identity.isNode ? refuseRemoteDatabase(node, database) : turns.run(identity.user, relayExport));
      }
      await node.awaitContent(database);
      const workPath = node.newWorkPath();
      try {
        // Each user makes one file at a time, so that the next one starts only if there is still room for it.
        await turns.runUnlessGone(identity.user, signal, async () => {
          await node.databases.checkDiskForCopy(database);
          await node.databases.get(database).use((one) => one.exportTo(workPath));
        });
        await sendFile(node, workPath, send, signal);
      } finally {
        removeDatabaseFile(workPath);
      }
    },
  };
}

/** Passes on the export of the first member that begins one. @throws QuorateError UNAVAILABLE, and those of the export */
async function exportFromMember(
  node: Node,
  { database, members }: { readonly database: string; readonly members: readonly GroupMember[] },
  send: (chunk: FileChunk) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  let hasSent = false;
  const relay = async (member: GroupMember) => {
    using client = (await node.upstreams.connectTo(node.requireGroups().peers.upstream(member, database))).client;
    for await (const content of signal.aborted ? [] : client.exportDatabase(database)) {
      if (signal.aborted) {
        break;
      }
      hasSent = true;
      await send({ content: Buffer.from(content) });
    }
  };
  const mayAskNext = (error: unknown) =>
    !hasSent && ['UNAVAILABLE', 'UNAUTHENTICATED', 'WRONG_ROLE'].includes(asQuorateError(error).code);
  const outcome = await askInTurn(members, relay, mayAskNext);
  if ('reasons' in outcome) {
    throw noCopyAnswersError(database, outcome.reasons);
  }
}

async function sendFile(
  { runtime }: Node,
  filePath: string,
  send: (chunk: FileChunk) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  const file = runtime.files.openSync(filePath, 'read');
  try {
    const sizeBytes = file.sizeSync();
    for (let position = 0; position < sizeBytes && !signal.aborted;) {
      const content = Buffer.alloc(Math.min(chunkBytes, sizeBytes - position));
      const count = await file.read(content, position);
      await send({ content: content.subarray(0, count) });
      position += count;
    }
  } finally {
    file.closeSync();
  }
}

/** Runs expensive actions one at a time for each user. */
export class UserTurns {
  readonly #turnsOf = new Map<string, SerialQueue>();

  run<T>(user: string, action: () => Promise<T>): Promise<T> {
    const turns = this.#turnsOf.get(user) ?? new SerialQueue();
    this.#turnsOf.set(user, turns);
    return turns.run(action);
  }

  /** The same, unless the caller has left while it waited. @throws QuorateError CANCELLED */
  runUnlessGone<T>(user: string, signal: AbortSignal, action: () => Promise<T>): Promise<T> {
    return this.run(user, () => (signal.aborted ? Promise.reject(callerGone()) : action()));
  }
}
