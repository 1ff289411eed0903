import { type DateOrder, isDateType, provenOrder } from './date-spellings.ts';
import type { ColumnType } from './target-table.ts';

/** Whether a number such as 1.234 has a dot that may separate thousands. */
export function mayHaveThousands(text: string): boolean {
  return /^\s*[+-]?[1-9]\d{0,2}\.\d{3}\s*$/.test(text);
}

/** What the values of each column prove about the way in which it is written. */
export class ColumnSpellings {
  /** By separator and column. Dates with another separator may be from another country. */
  readonly #dateOrders = new Map<string, DateOrder | 'both'>();
  readonly #withDecimalPoint = new Set<string>();

  add({ name, type }: ColumnType, text: string): void {
    const proof = isDateType(type) ? provenOrder(text.trim()) : undefined;
    if (proof !== undefined) {
      const known = this.#dateOrders.get(proof.separator + name) ?? proof.order;
      this.#dateOrders.set(proof.separator + name, known === proof.order ? known : 'both');
    } else if (/^\s*[+-]?\d*\.\d+\s*$/.test(text) && !mayHaveThousands(text)) {
      this.#withDecimalPoint.add(name);
    }
  }

  /** Undefined if no date proves an order, or if some prove each. */
  dateOrder({ name }: ColumnType, separator: string): DateOrder | undefined {
    const order = this.#dateOrders.get(separator + name);
    return order === 'both' ? undefined : order;
  }

  hasDecimalPoint({ name }: ColumnType): boolean {
    return this.#withDecimalPoint.has(name);
  }
}
