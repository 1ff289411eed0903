/** Faults of capture that have lost data, and that the random sessions must notice. Each is planted until it is disposed of. */
import { DatabaseSync } from 'node:sqlite';
import { CaptureAudit } from '../../src/sqlite/capture/capture-audit.ts';
import { CaptureBuffer } from '../../src/sqlite/capture/capture-buffer.ts';
import { ShadowCapture } from '../../src/sqlite/capture/shadow-capture.ts';
import { TriggerInstaller } from '../../src/sqlite/capture/trigger-installer.ts';
import { PrimaryConnection } from '../../src/sqlite/connections/primary-connection.ts';
import type { Statement } from '../../src/sqlite/driver/types.ts';
import { ByteWriter } from '../../src/sqlite/encoding/byte-writer.ts';
import { all, patch } from '../simulation/mutation-tools.ts';

export interface PlantedFault {
  readonly name: string;
  /** What the difference must say, so that a side effect of planting does not count. */
  readonly symptom: RegExp;
  /** A seed that finds it. After a change of the generators, the test goes on to the next ones and names the one to put here. */
  readonly seed: number;
  readonly plant: () => Disposable;
}

/** SQLite stores this text as the number 1.5 in a numeric column. */
const convertedText = '1.5\0x';

/** The audit would refuse some of the faulty transactions. The sessions must not depend on it. */
export function withoutAudit(): Disposable {
  return all([
    patch(CaptureAudit.prototype, 'checkRows', () => () => undefined),
    patch(CaptureAudit.prototype, 'checkTables', () => () => undefined),
  ]);
}

export const faults: readonly PlantedFault[] = [
  {
    name: 'a rollback removes capture triggers that still count as installed',
    symptom: /^repl(ay|ica): /,
    seed: 3,
    plant: () => patch(TriggerInstaller.prototype, 'invalidate', () => () => {}),
  },
  {
    name: 'the log has a parameter as it was bound, and not as SQLite has converted it',
    symptom: /^logged values: .*1\.5\\x00x/s,
    seed: 3,
    plant: () =>
      during(
        ({ sql, parameters = [] }) => sql.startsWith('INSERT') && Object.values(parameters).includes(convertedText),
        loggingTextForNumber,
      ),
  },
  {
    name: 'changes of a full-text index that exceed the size limit leave half a row in the record',
    symptom: /the record of a transaction is complete|malformed operations/,
    seed: 21,
    plant: () =>
      patch(ShadowCapture.prototype, 'flush', (flush) => {
        return function (this: ShadowCapture) {
          using _ = patch(CaptureBuffer.prototype, 'rewind', () => () => this.discard());
          return flush.call(this);
        };
      }),
  },
  {
    name: 'DROP TABLE fires triggers whose writes to a full-text index are not captured',
    symptom: /^repl(ay|ica): .*table search_/,
    seed: 20,
    plant: () =>
      during(
        ({ sql }) => sql.startsWith('DROP TABLE'),
        () =>
          all([
            patch(ShadowCapture.prototype, 'open', () => () => {}),
            patch(ShadowCapture.prototype, 'openFor', () => () => {}),
          ]),
      ),
  },
  {
    name: 'REPLACE takes an automatic id for -1, and logs the deletion of that row',
    symptom: /^repl(ay|ica): .*-1/,
    seed: 5,
    plant: () =>
      patch(DatabaseSync.prototype, 'exec', (exec) => {
        return function (this: DatabaseSync, sql) {
          exec.call(this, sql.startsWith('CREATE TEMP TRIGGER') ? sql.replaceAll(' <> -1', ' IS NOT NULL') : sql);
        };
      }),
  },
];

/** Plants a fault while the primary runs certain statements. */
function during(isAffected: (statement: Statement) => boolean, plant: () => Disposable): Disposable {
  return patch(PrimaryConnection.prototype, 'run', (run) => {
    return function (this: PrimaryConnection, statement, options) {
      using _ = isAffected(statement) ? plant() : undefined;
      return run.call(this, statement, options);
    };
  });
}

function loggingTextForNumber(): Disposable {
  return patch(ByteWriter.prototype, 'stored', (stored) => {
    return function (this: ByteWriter, value) {
      stored.call(this, value === 1.5 ? convertedText : value);
    };
  });
}
