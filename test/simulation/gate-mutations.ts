import { OutputGate } from '../../src/database/interface.ts';
import { ProvisionalMark } from '../../src/database/output-gate/provisional-mark.ts';
import { WriterClient } from '../../src/database/writer/writer-client.ts';
import { faithful, type Mutation } from './mutation.ts';
import { patch } from './mutation-tools.ts';

/** Defects that only seeds with the output gate can notice. */
export const gateMutations: readonly Mutation[] = [
  {
    ...faithful,
    name: 'the answer to a write that does not wait at the gate',
    install: () =>
      patch(WriterClient.prototype, 'transact', (original) => {
        return function (this: WriterClient, statements, options) {
          return original.call(this, statements, { ...options, isGated: true });
        };
      }),
  },
  {
    ...faithful,
    name: 'a read that does not wait at the gate',
    install: () => patch(OutputGate.prototype, 'stateOf', () => () => 'released'),
  },
  {
    ...faithful,
    name: 'a restart that takes provisional transactions for committed',
    install: () => patch(ProvisionalMark.prototype, 'onOpened', () => (content) => content.appliedTxId),
  },
];
