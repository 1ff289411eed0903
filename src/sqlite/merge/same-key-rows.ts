/**
 * Protects pending rows by their primary key, although a member applies the hub's rows by their rowids.
 *
 * The hub can have the same key under another rowid, for example after both have inserted it. Applying that row would hide the member's own
 * write, or bring back a row that it has deleted. So the row is skipped while its key is pending. Skipped rows are not remembered, because
 * a restart would forget them: whenever a key stops being pending, its row on the hub is looked up and applied.
 */

import type { CapturedRows, MergeConnection } from '../apply/captured-rows.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { decodeValues } from '../encoding/row-image.ts';
import { keyBytesOfRowId, rowId, tableOfRowId } from '../operations/row-changes.ts';
import {
  declaredKeyOf,
  type MergeTableShape,
  primaryKeyShape,
  rowIdentityOf,
  rowidLookupShape,
} from '../operations/row-identity.ts';
import type { HubSnapshot } from '../publications/hub-file.ts';
import { RowReader, type StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { PendingRows } from './hub-changes.ts';

interface SameKeyContext {
  readonly connection: MergeConnection;
  readonly rows: CapturedRows;
  readonly pending: PendingRows;
  readonly snapshot: HubSnapshot;
}

/** Finds the hub's rows that share a primary key with pending rows. Use it only after the hub's table definitions were applied. */
export class SameKeyRows {
  readonly #context: SameKeyContext;
  readonly #hubRowidReaders = new Map<TableShape, RowReader>();
  /** False while a replica runs an earlier version, which would never fetch the skipped rows if it became the primary of this member. */
  readonly #maySkip: boolean;

  constructor(context: SameKeyContext) {
    this.#context = context;
    this.#maySkip = !context.connection.hasEarlierReplicas();
  }

  /** Whether a row of the hub must be skipped, because its key is pending here. @param read reads it from the hub */
  isKeyPending(id: string, read: () => StoredRow | undefined): boolean {
    const { rows, pending } = this.#context;
    const { table, keyed } = (this.#maySkip && pending.size > 0 && this.#tableOf(id)) || {};
    const row = table && read();
    const key = table && row && declaredKeyOf(table, row);
    if (keyed === undefined || key === undefined) {
      return false;
    }
    const localRowid = rows.storedKey(keyed, key);
    return localRowid === undefined
      ? pending.hasRemovedKey(rowIdentityOf(keyed, key))
      : pending.postponeIfPending(rowId(keyed.name, localRowid));
  }

  /** The row of the hub that has the key of a row here, if there is one. */
  hubRowsForLocalRow(id: string): string[] {
    const { table, keyed } = this.#tableOf(id) ?? {};
    const row = table && this.#context.rows.read(table, decodeValues(keyBytesOfRowId(id), 1));
    const key = table && row && declaredKeyOf(table, row);
    return keyed === undefined || key === undefined ? [] : this.#findOnHub(keyed, key);
  }

  /** The row of the hub that has a key which a client has removed here, if there is one. */
  hubRowsForRemovedKey(identity: string): string[] {
    const { keyed } = this.#tableOf(identity) ?? {};
    return keyed === undefined
      ? []
      : this.#findOnHub(keyed, decodeValues(keyBytesOfRowId(identity), keyed.keyColumns.length));
  }

  #findOnHub(keyed: MergeTableShape, key: readonly StoredValue[]): string[] {
    const reader =
      this.#hubRowidReaders.get(keyed) ?? new RowReader(this.#context.snapshot.db, rowidLookupShape(keyed));
    this.#hubRowidReaders.set(keyed, reader);
    const rowid = reader.read(key)?.values;
    return rowid === undefined ? [] : [rowId(keyed.name, rowid)];
  }

  /** Undefined unless the table has a primary key beside its rowid. */
  #tableOf(id: string): { readonly table: TableShape; readonly keyed: MergeTableShape } | undefined {
    const table = this.#context.connection.catalogue.current.tables.get(tableOfRowId(id));
    const keyed = table && primaryKeyShape(table);
    return table && keyed && { table, keyed };
  }

  close(): void {
    for (const reader of this.#hubRowidReaders.values()) {
      reader.close();
    }
  }
}
