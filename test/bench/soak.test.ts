import assert from 'node:assert/strict';
import { afterEach, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { figuresAtSmallestSize } from './run-bench.ts';

// These tests are synchronous, and the runner hears of each only after a tick of the event loop.
afterEach(() => nextTurn());

for (const [setup, skip] of Object.entries({ cluster: s3ServerMissing || etcdMissing, bucket: s3ServerMissing })) {
  test(`the soak of a ${setup} passes at its smallest size, with faults and a migration`, { skip }, (t) => {
    const output = figuresAtSmallestSize(t, 'soak', `--phases=${setup}`, '--databases=3', '--seconds=12');
    assert.deepEqual(output.match(/SIG\w+(?= to )/g), ['SIGKILL', 'SIGTERM', 'SIGKILL', 'SIGTERM']);
    assert.match(output, /the migration is complete/);
    assert.match(output, /[1-9]\d* threads, [1-9]\d* open files; (?!0 )[\d.]+ MB of databases/);
    assert.match(output, /checked [1-9]\d* acknowledged writes in 4 databases/);
    assert.equal(/checked [1-9]\d* events of the change stream/.test(output), setup === 'cluster');
    assert.match(output, new RegExp(`^figure soak\\.${setup}\\.transfer_p99_ms \\d`, 'm'));
  });
}
