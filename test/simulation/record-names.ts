import type { LogRecord } from '../../src/log/interface.ts';
import { chunkOf } from '../../src/sqlite/interface.ts';

const namePattern = /write-[a-z]-\d{6}/g;

/** The writes that have left their names in a text. */
export function namesInText(text: string): string[] {
  return [...new Set(text.match(namePattern))];
}

/** The writes that a record is made of. */
export function namesIn({ operations }: Pick<LogRecord, 'operations'>): string[] {
  return namesInText(Buffer.from(operations).toString('latin1'));
}

/** The records of each transaction that a log has whole, from its beginning on. */
export function transactionsIn<Record extends Pick<LogRecord, 'operations'>>(records: readonly Record[]): Record[][] {
  const transactions: Record[][] = [];
  let chunks: Record[] = [];
  for (const record of records) {
    const { index = 0, count = 1 } = chunkOf(record.operations) ?? {};
    chunks = index === 0 ? [record] : [...chunks, record];
    if (chunks.length === count) {
      transactions.push(chunks);
    }
  }
  return transactions;
}
