import { CapturedRows } from '../../../src/sqlite/apply/captured-rows.ts';
import { rowItems } from '../../../src/sqlite/encoding/operation-format.ts';
import { PublishedContent } from '../../../src/sqlite/publications/published-content.ts';
import { faithful, type Mutation } from '../mutation.ts';
import { patch } from '../mutation-tools.ts';

const rowsKept: Mutation = {
  ...faithful,
  name: 'a publication that keeps rows that no longer match',
  install: () =>
    patch(CapturedRows.prototype, 'tryApply', (original) => {
      return function (this: CapturedRows, table, change) {
        return change.kind === rowItems.delete || original.call(this, table, change);
      };
    }),
};

const hiddenColumns: Mutation = {
  ...faithful,
  name: 'a publication with columns that are not published',
  install: () =>
    patch(PublishedContent.prototype, 'restrictSnapshot', (original) => {
      return function (this: PublishedContent, source) {
        const { definition } = this;
        const tables = definition.tables.map((table) => ({ ...table, columns: undefined }));
        Object.assign(this, { definition: { ...definition, tables } });
        return original.call(this, source);
      };
    }),
};

export const publicationMutations: readonly Mutation[] = [rowsKept, hiddenColumns];
