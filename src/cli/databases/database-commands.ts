import { createReadStream, createWriteStream, existsSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { Command } from 'commander';
import { tableSizesSql } from '../../admin/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { bytesText, databaseStatusJson, elsewhereState } from '../../node/interface.ts';
import type { DatabaseStatus } from '../../proto/interface.ts';
import { fileError, inheritOwner } from '../../runtime/interface.ts';
import { moveDatabaseFile, requireFreePath, streamFileForImport } from '../../sqlite/interface.ts';
import { addDatabasePlacementCommand } from '../cluster/placement-commands.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { databasesText, printDatabase } from '../status/status-text.ts';
import { confirmationOptions, confirmByName } from '../terminal/prompts.ts';
import { sqlCell } from '../terminal/sql-values.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { renderTable } from '../terminal/text-table.ts';
import {
  createRequest,
  databaseOptions,
  givenPlacement,
  newPlacementOptions,
  templateOptions,
  updateRequest,
  waitOptions,
} from './database-options.ts';
import { addRejoinCommand } from './rejoin-command.ts';
import { waitForReplica } from './replica-wait.ts';

export function addDatabaseCommands(program: Command, context: CommandContext): void {
  const group = program.command('database').description('Manage databases.');
  addCreate(group, context);
  addList(group, context);
  addUpdate(group, context);
  addSimple(group, context, 'refresh', 'Refresh a scheduled replica now.', (client, name) =>
    client.refreshDatabase(name),
  );
  addSimple(group, context, 'load', 'Open an unloaded database.', (client, name) => client.loadDatabase(name));
  addSimple(group, context, 'unload', 'Close a database. It stays closed when the server restarts.', (client, name) =>
    client.unloadDatabase(name),
  );
  addDatabasePlacementCommand(group, context);
  addRejoinCommand(group, context);
  addDelete(group, context);
  addDiscard(group, context);
  addForgetReplica(group, context);
  addImport(group, context);
  addExport(group, context);
  addTables(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group
    .command('create <database>')
    .description('Create a database or, with replication flags, a replica of another database.');
  describe(command, { ...databaseOptions, ...templateOptions, ...newPlacementOptions, ...waitOptions }, [
    'database create shop',
    'database create tenant --from-template shop',
    'database create shop --copies 3 --zones eu-1,eu-2,eu-3',
    'database create shop-copy --replication-enabled --replication-primary-database shop --replication-primary-username admin --replication-primary-password-file ./password.txt',
    'database create shop --replication-enabled --replication-primary-host 10.0.0.5 --replication-primary-username admin --replication-primary-password-file ./password.txt',
    'database create catalogue --replication-enabled --replication-snapshot-schedule "0 3 * * *" --replication-primary-host 10.0.0.5 --replication-primary-username admin --replication-primary-password-file ./password.txt',
    'database create fed --role replica',
  ]).action(async (name: string) => {
    const parsed = context.parse(command, databaseOptions);
    const { json } = parsed.values;
    const { wait = !json && context.streams.terminal !== undefined } = context.parse(command, waitOptions).values;
    const { fromTemplate: template } = context.parse(command, templateOptions).values;
    const placement = givenPlacement(context.parse(command, newPlacementOptions).values);
    using client = context.connect(parsed.values);
    const created = await client.createDatabase({ ...createRequest(name, parsed), template, placement });
    if (!wait || created.replicator === undefined) {
      return printDatabase(context, json, created);
    }
    await waitForReplica(context, client, name);
    const { databases } = await client.status(name);
    printDatabase(context, json, databases[0] ?? created);
  });
}

function addUpdate(group: Command, context: CommandContext): void {
  const command = group
    .command('update <database>')
    .description('Change the role, the upstream or the backups of a database. No restart needed.')
    .option(
      '--backup-to <LIST>',
      'Backup targets for this database: URLs, "none", or "default" for the server setting. Only for super-admins.',
    )
    .option(
      '--force',
      'Promote a replica as it is, even if writes may be lost. Otherwise it catches up and makes its upstream read-only.',
    );
  describe(command, databaseOptions, [
    'database update shop --role primary',
    'database update shop --replication-enabled --replication-primary-host 10.0.0.6 --replication-primary-username admin --replication-primary-password-file ./password.txt',
    'database update shop --replication-enabled=false',
    'database update shop --backup-to s3://backups/shop',
  ]).action(async (name: string, { backupTo, force }: { readonly backupTo?: string; readonly force?: boolean }) => {
    const parsed = context.parse(command, databaseOptions);
    using client = context.connect(parsed.values);
    const updated = await client.updateDatabase({ ...updateRequest(name, parsed), backupTo, force });
    printDatabase(context, parsed.values.json, updated);
  });
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list').description('List databases with their roles and positions.');
  onServer(context, command, {}, ['database list', 'database list --json']).run(async ({ client, json }) => {
    const { databases } = await client.clusterStatus();
    context.print(json, databases.map(databaseStatusJson), () => listText(databases));
  });
}

/** The databases of this node and, in a cluster that spreads its databases, the nodes of each. */
function listText(databases: readonly DatabaseStatus[]): string {
  const local = databasesText(databases.filter(({ state }) => state !== elsewhereState));
  const rows = databases.flatMap(({ database, nodes }) =>
    nodes ? [[database, nodes.primary, nodes.names.join(', ')]] : [],
  );
  return rows.length === 0
    ? local
    : `On this node:\n${local}\nIn the cluster:\n${renderTable(['database', 'primary', 'nodes'], rows)}`;
}

function addSimple(
  group: Command,
  context: CommandContext,
  verb: string,
  description: string,
  run: (client: NodeClient, name: string) => Promise<DatabaseStatus>,
): void {
  const command = group.command(`${verb} <database>`).description(description);
  onServer(context, command, {}, [`database ${verb} shop`]).run(async ({ client, json }, name: string) => {
    printDatabase(context, json, await run(client, name));
  });
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group
    .command('delete <database>')
    .description('Delete a database and all its data, on all members of its group. Asks for confirmation.');
  onServer(context, command, confirmationOptions, ['database delete shop', 'database delete shop --yes']).run(
    async ({ client, json, yes, host, port }, name: string) => {
      if (!yes) {
        await confirmByName(
          `This deletes the database ${name} and all its data on ${host}:${port} and all members of its group.`,
          name,
        );
      }
      const pending = await client.deleteDatabase(name);
      const later = pending.length === 0 ? '' : `; ${pending.join(', ')} will do so after the next start`;
      context.print(json, { database: name, deleted: true, pending }, () => `deleted ${name}${later}\n`);
    },
  );
}

function addDiscard(group: Command, context: CommandContext): void {
  const command = group
    .command('discard <database>')
    .description(
      'Delete the copies that one node has set aside, or that its cluster no longer uses. Asks for confirmation.',
    );
  onServer(context, command, confirmationOptions, ['database discard shop --host 10.0.0.3']).run(
    async ({ client, json, yes, host, port }, name: string) => {
      if (!yes) {
        await confirmByName(
          `This deletes the unused copies of ${name} on ${host}:${port}, which may have rows that no other node has.`,
          name,
        );
      }
      const { copies } = await client.discardCopies(name);
      const text = `discarded ${copies} ${copies === 1 ? 'copy' : 'copies'} of ${name}\n`;
      context.print(json, { database: name, copies }, () => text);
    },
  );
}

function addForgetReplica(group: Command, context: CommandContext): void {
  const command = group
    .command('forget-replica <database> <replica>')
    .description('Stop retaining log for a replica that was permanently removed.');
  onServer(context, command, {}, ['database forget-replica shop replica-3']).run(
    async ({ client, json }, name: string, replica: string) => {
      printDatabase(context, json, await client.forgetReplica(name, replica));
    },
  );
}

function addImport(group: Command, context: CommandContext): void {
  const command = group
    .command('import <database> <file>')
    .description('Create a database from an SQLite file. The file is not changed.');
  onServer(context, command, newPlacementOptions, ['database import shop ./shop.sqlite']).run(
    async ({ client, json, copies, zones }, name: string, file: string) => {
      const placement = givenPlacement({ copies, zones });
      if (!existsSync(file)) {
        throw new QuorateError('INVALID_ARGUMENT', `file not found: ${file}`);
      }
      if (await isText(file)) {
        throw new QuorateError('DATABASE_CORRUPT', 'the file is text, not a SQLite database', {
          hint: `Create the database with: quorate database create ${name}. Then load a CSV file with: quorate shell ${name} -c ".import FILE TABLE", or an SQL dump with: quorate query ${name} - < FILE`,
        });
      }
      const create = { database: name, role: '', replication: undefined, placement };
      using stop = stopSignal();
      const content = cancellable(streamFileForImport(file), stop.signal, () => context.streams.err(uploadedWarning));
      printDatabase(context, json, await client.importDatabase(create, content));
    },
  );
}

/** Whether a file begins without NUL, which every SQLite file and almost every encrypted one has there, or with the mark of UTF-16. */
async function isText(file: string): Promise<boolean> {
  try {
    for await (const start of createReadStream(file, { end: 4095 })) {
      return !start.includes(0) || ['fffe', 'feff'].includes(start.toString('hex', 0, 2));
    }
  } catch {
    // The import says why the file cannot be read.
  }
  return false;
}

const uploadedWarning =
  'warning: too late to cancel: the file is uploaded. Waiting for the outcome; another Ctrl-C ends only the wait\n';

/** Lets Ctrl-C cancel an upload, so that temporary files are removed. A server that has the last piece imports the file even without its client. */
async function* cancellable(
  content: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
  onTooLate: () => void,
): AsyncGenerator<Uint8Array> {
  for await (const piece of content) {
    if (signal.aborted) {
      throw new QuorateError('CANCELLED', 'the import was cancelled');
    }
    yield piece;
  }
  if (signal.aborted) {
    onTooLate();
  } else {
    signal.addEventListener('abort', onTooLate);
  }
}

function addExport(group: Command, context: CommandContext): void {
  const command = group
    .command('export <database> <file>')
    .description('Export a database to a plain SQLite file.')
    .option('--overwrite', 'Replace an existing file.');
  onServer(context, command, {}, ['database export shop ./shop.sqlite']).run(
    async ({ client, json }, name: string, file: string, flags: { overwrite?: true }) => {
      const requireTarget = () => flags.overwrite ?? requireFree(file);
      requireTarget();
      const sizeBytes = await receive(client.exportDatabase(name), path.resolve(file), requireTarget);
      context.print(json, { database: name, file, sizeBytes }, () => `wrote ${sizeBytes} bytes to ${file}\n`);
    },
  );
}

function requireFree(file: string): void {
  try {
    requireFreePath(path.resolve(file));
  } catch (thrown) {
    const { code, message, hint } = asQuorateError(thrown);
    throw new QuorateError(code, message, { hint: `${hint} To replace it, pass --overwrite.` });
  }
}

/**
 * Writes to a temporary file first, so that `file` is always complete. `requireTarget` runs again at the end, because another program
 * may have created `file`.
 */
async function receive(content: AsyncIterable<Uint8Array>, file: string, requireTarget: () => void): Promise<number> {
  const partial = `${file}.partial`;
  try {
    // The rest of an interrupted export may be readable by others.
    rmSync(partial, { force: true });
    await receiveFile(content, partial);
    inheritOwner(partial);
    const { size } = statSync(partial);
    requireTarget();
    moveDatabaseFile(partial, file);
    return size;
  } catch (error) {
    rmSync(partial, { force: true });
    throw error;
  }
}

/**
 * Durably writes what a server sends to a new file that only its owner can read. The caller removes it after an error.
 * @throws QuorateError DISK_FULL, IO_ERROR, and errors of the server
 */
export async function receiveFile(
  content: AsyncIterable<Uint8Array>,
  file: string,
  options: { readonly signal?: AbortSignal } = {},
): Promise<void> {
  try {
    await pipeline(content, createWriteStream(file, { flags: 'wx', flush: true, mode: 0o600 }), options);
  } catch (error) {
    throw error instanceof Error && 'syscall' in error ? fileError('write', file, error) : error;
  }
}

function addTables(group: Command, context: CommandContext): void {
  const command = group
    .command('tables <database>')
    .description('List the 50 largest tables, with their indexes. This reads the whole file of the database.');
  onServer(context, command, {}, ['database tables shop']).run(async ({ client, json }, database: string) => {
    const { results } = await client.execute(database, [{ sql: tableSizesSql }]);
    const tables = (results[0]?.rows ?? []).map(([table, ...numbers]) => {
      const [sizeBytes = 0, indexBytes = 0, rows = 0] = numbers.map(Number);
      return { table: String(table), sizeBytes, indexBytes, rows };
    });
    context.print(json, tables, () =>
      tables.length === 0
        ? 'no tables\n'
        : renderTable(
            ['table', 'size', 'of that, indexes', 'rows, about'],
            tables.map(({ table, sizeBytes, indexBytes, rows }) => [
              sqlCell(table),
              bytesText(sizeBytes),
              bytesText(indexBytes),
              rows,
            ]),
          ),
    );
  });
}
