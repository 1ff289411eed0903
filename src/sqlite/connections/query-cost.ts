/**
 * Tells from the bytecode of a query (https://sqlite.org/opcode.html) whether it can block its thread for long. Only listed instructions
 * count as short, so those of a later version of SQLite are safe. The connection must limit the size of values.
 */
import type { DatabaseSync } from 'node:sqlite';

/**
 * - `lookup`: it reads single rows by unique keys, so its time does not depend on the number of rows.
 * - `interruptible`: it has loops, but each instruction is short, so a progress handler can enforce a time limit.
 * - `unbounded`: one instruction can take long, such as LIKE, a virtual table or counting all rows.
 */
export type QueryCost = 'lookup' | 'interruptible' | 'unbounded';

/** Instructions that read a row, a parameter or a constant, or that compute a value from others. */
const straightLineOpcodes = new Set(
  `Add Affinity And BitAnd BitNot BitOr Close CollSeq Column Copy DeferredSeek Divide FinishSeek Halt IdxRowid Int64 Integer IsTrue
  Move Multiply Noop Not Null NullRow OpenRead Real RealAffinity Remainder ResultRow Rowid SCopy String String8 Subtract Transaction
  Variable ZeroOrNull`.split(/\s+/),
);

/** Instructions that may jump to the address in their second operand. */
const jumpOpcodes = new Set(
  `DecrJumpZero Eq Found Ge Goto Gt IdxGE IdxGT IdxLE IdxLT If IfNot IfNullRow IfPos Init IsNull Le Lt MustBeInt Ne NotExists NotFound
  NotNull SeekGE SeekRowid`.split(/\s+/),
);

/** Instructions of loops, subqueries, sorting and temporary tables. Each handles one row; a sort, the rows that were added in time. */
const loopOpcodes = new Set(
  `AddImm BeginSubrtn Blob Cast Compare Concat Delete ElseEq EndCoroutine Filter FilterAdd Gosub IdxInsert IfEmpty IfNoHope IfNotOpen IfNotZero
  InitCoroutine Insert IntCopy Jump Last MakeRecord NewRowid Next OffsetLimit Once OpenAutoindex OpenDup OpenEphemeral OpenPseudo
  Permutation Prev ReopenIdx ResetSorter Return Rewind RowData RowSetAdd RowSetRead RowSetTest SeekGT SeekHit SeekLE SeekLT SeekScan Sequence
  SequenceTest Sort SorterData SorterInsert SorterNext SorterOpen SorterSort Yield`.split(/\s+/),
);

/** Instructions that call the function that their fourth operand names, as in `count(0)`. */
const functionOpcodes = new Set(['AggFinal', 'AggStep', 'Function', 'PureFunc']);

/** Functions whose time is at most proportional to the size of their arguments. */
const linearFunctions = new Set(
  'abs avg count date datetime length lower max min nullif round sum total typeof unixepoch upper'.split(' '),
);

/** Linear, too. Without a length, they use the connection's size limit for values instead, so their results would depend on it. */
const substringCalls = new Set(['substr(3)', 'substring(3)']);

/** Maximum length of a program; a table with 200 columns needs about as many. */
const maxInstructions = 500;

type Instruction = readonly [
  address: number,
  name: string,
  first: number,
  second: number,
  third: number,
  fourth: unknown,
];

export function queryCost(db: DatabaseSync, sql: string): QueryCost {
  const explainStatement = db.prepare(`EXPLAIN ${sql}`);
  explainStatement.setReturnArrays(true);
  const program = explainStatement.all() as unknown as readonly Instruction[];
  if (program.length > maxInstructions || !program.every(isShort)) {
    return 'unbounded';
  }
  return program.every((instruction) => runsOnce(instruction, program.length - 1)) ? 'lookup' : 'interruptible';
}

function isShort([, name, , , , operand]: Instruction): boolean {
  if (functionOpcodes.has(name)) {
    const call = String(operand);
    return linearFunctions.has(call.replace(/\(.*/, '')) || substringCalls.has(call);
  }
  return straightLineOpcodes.has(name) || jumpOpcodes.has(name) || loopOpcodes.has(name);
}

/**
 * Whether an instruction cannot be part of a loop. One backward jump is allowed: a program begins by jumping to its setup code at the end,
 * whose last instruction jumps back to address 1.
 */
function runsOnce([address, name, , target]: Instruction, lastAddress: number): boolean {
  const isReturn = address === lastAddress && name === 'Goto' && target === 1;
  const isForward = target > address || (name === 'MustBeInt' && target === 0);
  return straightLineOpcodes.has(name) || (jumpOpcodes.has(name) && (isForward || isReturn));
}
