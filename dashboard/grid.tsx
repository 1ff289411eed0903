import type { ComponentChildren } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { hexOf, plainText, type SqlValue } from './sql.ts';
import { numberText, sizeText } from './texts.ts';

/** Height of a row in pixels; style.css has the same. */
const rowHeight = 30;

/** Browsers cannot draw higher elements than about 33 million pixels. */
export const maxRows = 1_000_000;

/** Columns are as wide as their longest value among the first rows, within limits in characters. */
const minWidth = 8;
const maxWidth = 40;

interface Scroller {
  readonly current: HTMLDivElement | null;
}

export interface GridColumn {
  readonly name: string;
  /** Shown beside the name. */
  readonly note?: string | undefined;
  /** Whether and how the rows are sorted by it. */
  readonly sorted?: 'ascending' | 'descending' | undefined;
}

export interface GridProps {
  readonly label: string;
  readonly columns: readonly GridColumn[];
  readonly count: number;
  /** Undefined while it is not loaded. */
  readonly rowAt: (index: number) => readonly SqlValue[] | undefined;
  /** Full length of a value that is cut. */
  readonly lengthAt?: (row: number, column: number) => number | undefined;
  /** Called with the rows in view. */
  readonly onView?: (first: number, last: number) => void;
  readonly onSort?: ((column: string) => void) | undefined;
  readonly onOpen?: (row: number, column: number) => void;
  /** The row that is open elsewhere. */
  readonly opened?: number | undefined;
}

/** A table of any length, of which only the visible rows are drawn. The arrow keys move between cells. */
export function Grid(props: GridProps) {
  const { label, columns, count, rowAt, onView, onSort, opened } = props;
  const scroller = useRef<HTMLDivElement>(null);
  const rowCount = Math.min(count, maxRows);
  const { first, last } = useVisibleRows(rowCount, scroller);
  useEffect(() => onView?.(first, last), [first, last, onView]);
  const { active, onKeyDown, setActive } = useCellFocus(scroller, rowCount, columns.length);
  const widths = useWidths(columns, rowAt, count);
  const items = Array.from({ length: rowCount === 0 ? 0 : last - first + 1 }, (_, index) => first + index);
  const above = first * rowHeight;
  const below = (rowCount - first - items.length) * rowHeight;
  return (
    <div class="grid" ref={scroller}>
      <table aria-label={label} aria-rowcount={count + 1} onKeyDown={onKeyDown}>
        <colgroup>
          {widths.map((width, index) => (
            <col key={columns[index]?.name} style={{ width: `${width}ch` }} />
          ))}
          <col />
        </colgroup>
        <thead>
          <tr>
            {columns.map(({ name, note, sorted }, place) => (
              <th key={name} scope="col" aria-sort={sorted} class={isNumber(rowAt(first)?.[place]) ? 'number' : ''}>
                <HeadCell name={name} note={note} sorted={sorted} onSort={onSort} />
              </th>
            ))}
            <td />
          </tr>
        </thead>
        <tbody>
          {above > 0 && <tr style={{ height: `${above}px` }} />}
          {items.map((index) => (
            <tr key={index} aria-rowindex={index + 2} class={index === opened ? 'opened' : ''}>
              {columns.map((column, place) => (
                <td key={column.name}>
                  <GridCell
                    value={rowAt(index)?.[place]}
                    length={props.lengthAt?.(index, place)}
                    label={column.name}
                    place={`${index}/${place}`}
                    isActive={active.row === index && active.column === place}
                    onFocus={() => setActive({ row: index, column: place })}
                    onOpen={() => props.onOpen?.(index, place)}
                  />
                </td>
              ))}
              <td />
            </tr>
          ))}
          {below > 0 && <tr style={{ height: `${below}px` }} />}
        </tbody>
      </table>
    </div>
  );
}

function isNumber(value: SqlValue | undefined): boolean {
  return value?.type === 'integer' || value?.type === 'float';
}

function HeadCell({ name, note, sorted, onSort }: GridColumn & Pick<GridProps, 'onSort'>) {
  const content = (
    <>
      <span>{name}</span> {note !== undefined && note !== '' && <small>{note}</small>}
      {sorted !== undefined && <span aria-hidden="true">{sorted === 'ascending' ? ' ↑' : ' ↓'}</span>}
    </>
  );
  return onSort === undefined ? (
    content
  ) : (
    <button type="button" onClick={() => onSort(name)} title={`Sort by ${name}`}>
      {content}
    </button>
  );
}

interface CellProps {
  readonly value: SqlValue | undefined;
  readonly length: number | undefined;
  readonly label: string;
  readonly place: string;
  readonly isActive: boolean;
  readonly onFocus: () => void;
  readonly onOpen: () => void;
}

function GridCell({ value, length, label, place, isActive, onFocus, onOpen }: CellProps) {
  return (
    <button
      type="button"
      class={isNumber(value) ? 'number' : ''}
      data-place={place}
      tabIndex={isActive ? 0 : -1}
      onFocus={onFocus}
      onClick={onOpen}
      title={label}
    >
      {value === undefined ? '…' : <Shown value={value} length={length} />}
    </button>
  );
}

/** A value in one line, in which NULL, an empty text and the text `NULL` differ. */
export function Shown({
  value,
  length,
}: {
  readonly value: SqlValue;
  readonly length?: number | undefined;
}): ComponentChildren {
  switch (value.type) {
    case 'null':
      return <i class="special">NULL</i>;
    case 'text':
      return value.value === '' ? (
        <i class="special">empty</i>
      ) : (
        <>
          {value.value}
          {length !== undefined && <i class="special"> … {numberText(length)} characters</i>}
        </>
      );
    case 'blob': {
      const hex = hexOf(value.base64);
      return (
        <i class="special">
          {sizeText(length ?? hex.length / 2)} {hex.slice(0, 32)}
        </i>
      );
    }
    default:
      return plainText(value);
  }
}

/** Rows that are drawn above and below those in view. */
const overscan = 8;

/** The rows that have to be drawn; all have the same height. */
function useVisibleRows(count: number, scroller: Scroller): { readonly first: number; readonly last: number } {
  const [{ top, height }, setView] = useState({ top: 0, height: 0 });
  useLayoutEffect(() => {
    const element = scroller.current as HTMLDivElement;
    const look = () => setView({ top: element.scrollTop, height: element.clientHeight });
    const observer = new ResizeObserver(look);
    observer.observe(element);
    element.addEventListener('scroll', look, { passive: true });
    look();
    return () => {
      observer.disconnect();
      element.removeEventListener('scroll', look);
    };
  }, [scroller]);
  const last = Math.min(Math.max(0, count - 1), Math.ceil((top + height) / rowHeight) + overscan);
  return { first: Math.min(last, Math.max(0, Math.floor(top / rowHeight) - overscan)), last };
}

/** Scrolls as little as needed; the heading covers the height of a row. */
function reveal(element: HTMLDivElement, row: number): void {
  const lowest = (row + 2) * rowHeight - element.clientHeight;
  element.scrollTop = Math.min(row * rowHeight, Math.max(lowest, element.scrollTop));
}

const steps: Readonly<Record<string, readonly [number, number]>> = {
  ArrowDown: [1, 0],
  ArrowUp: [-1, 0],
  ArrowRight: [0, 1],
  ArrowLeft: [0, -1],
  PageDown: [20, 0],
  PageUp: [-20, 0],
};

/** One cell can be reached with the Tab key, the others from there with the arrow keys. */
function useCellFocus(scroller: Scroller, rowCount: number, columnCount: number) {
  const [active, setActive] = useState({ row: 0, column: 0 });
  const wanted = useRef('');
  // The cell may have to be drawn first.
  useLayoutEffect(() => {
    const cell = wanted.current === '' ? null : scroller.current?.querySelector<HTMLElement>(wanted.current);
    if (cell) {
      wanted.current = '';
      cell.focus({ preventScroll: false });
    }
  });
  const onKeyDown = (event: KeyboardEvent) => {
    const step = steps[event.key];
    if (step === undefined || !(event.target as HTMLElement).dataset['place']) {
      return;
    }
    event.preventDefault();
    const row = Math.min(Math.max(0, active.row + step[0]), rowCount - 1);
    const column = Math.min(Math.max(0, active.column + step[1]), columnCount - 1);
    wanted.current = `[data-place="${row}/${column}"]`;
    reveal(scroller.current as HTMLDivElement, row);
    setActive({ row, column });
  };
  return { active, setActive, onKeyDown };
}

/** Widths in characters. They stay when more rows are loaded. */
function useWidths(columns: readonly GridColumn[], rowAt: GridProps['rowAt'], count: number): readonly number[] {
  const sample = Array.from({ length: Math.min(count, 30) }, (_, index) => rowAt(index)).filter(
    (row) => row !== undefined,
  );
  const key = `${columns.map(({ name }) => name).join()} ${sample.length > 0}`;
  const known = useRef({ key: '', widths: [] as readonly number[] });
  if (known.current.key !== key) {
    const widths = columns.map(({ name, note = '' }, place) => {
      const lengths = sample.map((row) => {
        const value = row[place];
        return value?.type === 'text' || value?.type === 'integer' ? value.value.length : minWidth;
      });
      return Math.min(maxWidth, Math.max(minWidth, name.length + note.length + 1, ...lengths)) + 3;
    });
    known.current = { key, widths };
  }
  return known.current.widths;
}
