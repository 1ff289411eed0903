import assert from 'node:assert/strict';
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { afterEach, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { figuresAtSmallestSize, root, runBench } from './run-bench.ts';

// These tests are synchronous. Without a tick of the event loop, the runner hears of none until the last, and takes the file for hung.
afterEach(() => nextTurn());

test('a benchmark ends with its figure, writes what it ran on and leaves no file behind', (t) => {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  const { stdout, stderr, status } = runBench(['lag', '--rounds', '1', '--seconds', '0.3'], temporary);
  assert.equal(status, 0, stderr);
  assert.match(stdout, /\nfigure lag\.p99_ms \d+(\.\d+)?\nfigure lag\.cpu_us\.quorate \d+(\.\d+)?\n$/);
  const file = path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? '');
  t.after(() => rmSync(file));
  const { machine, versions, figures, details } = JSON.parse(readFileSync(file, 'utf8'));
  assert.ok(machine.cores > 0 && machine.fileSystem.length > 0);
  assert.equal(versions.node, process.versions.node);
  const printed = [...stdout.matchAll(/^figure (\S+) (\S+)$/gm)].map(([, name, value]) => [name, Number(value)]);
  assert.deepEqual(figures, Object.fromEntries(printed));
  const { p50, p99 } = details.lagMs;
  assert.equal(p99.length, 1, 'one round was measured');
  assert.equal(figures['lag.p99_ms'], Number(p99[0].toPrecision(4)));
  assert.ok(p50[0] <= p99[0]);
  assert.deepEqual(readdirSync(temporary), []);
});

test('benchmarks of large databases take small ones, too, and report the processor time of each operation', (t) => {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  // PostgreSQL runs as another user.
  chmodSync(temporary, 0o755);
  for (const name of ['memory', 'snapshot']) {
    const { stdout, stderr, status } = runBench([name, '--megabytes=10', '--rounds=1', '--seconds=0.3'], temporary);
    assert.equal(status, 0, stderr);
    rmSync(path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? ''));
    assert.match(stdout, new RegExp(`^figure ${name}\\.cpu_us\\.quorate [1-9]`, 'm'));
  }
});

test('the benchmark of multi-primary replication checks that both servers converge', (t) => {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  // MariaDB runs as another user.
  chmodSync(temporary, 0o755);
  const { stdout, stderr, status } = runBench(['multi', '--rounds=1', '--seconds=0.04'], temporary);
  assert.equal(status, 0, stderr);
  rmSync(path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? ''));
  for (const name of [
    'write_ratio',
    'apply_vs_write',
    'write_ratio_text_key',
    'apply_vs_write_text_key',
    'converge_s',
    'lag_p99_ms',
  ]) {
    assert.match(stdout, new RegExp(`^figure multi\\.${name} \\d`, 'm'));
  }
});

test('the benchmark of clusters measures nodes at rest, under load and after a kill', { skip: etcdMissing }, (t) => {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  const sizes = ['--databases=2', '--open=2', '--seconds=1.5', '--phases=rest,writes,overload,failover-all'];
  const { stdout, stderr, status } = runBench(['cluster', ...sizes], temporary);
  assert.equal(status, 0, stderr);
  rmSync(path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? ''));
  for (const name of [
    'create_per_s',
    'etcd_requests_per_s',
    'rss_mb',
    'failed_writes',
    'overload_goodput',
    'failover_all_s',
  ]) {
    assert.match(stdout, new RegExp(`^figure cluster\\.${name} \\d`, 'm'));
  }
  assert.match(stdout, /^failover-all: [\d.]+ s, [1-9]\d* elections/m);
});

test('the benchmark of placement grows a cluster, and fails no write in a move', { skip: etcdMissing }, (t) => {
  const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-bench-test-'));
  t.after(() => rmSync(temporary, { recursive: true }));
  const { stdout, stderr, status } = runBench(['placement', '--databases=2', '--rounds=1', '--seconds=0.2'], temporary);
  assert.equal(status, 0, stderr);
  rmSync(path.join(root, /written to (.*)/.exec(stdout)?.[1] ?? ''));
  for (const name of ['busiest_cpu_ratio', 'proxy_ratio', 'move_pause_p99_ms']) {
    assert.match(stdout, new RegExp(`^figure placement\\.${name} \\d`, 'm'));
  }
});

/** The tests above run these, except for the last two, which have their own files. */
const testedAbove = ['lag', 'memory', 'snapshot', 'multi', 'cluster', 'placement', 'bucket', 'soak'];

/** The names in the help, so that a new benchmark is tested, too. */
function benchmarkNames(): string[] {
  const [, names] = /^NAME is one of: (.+)$/m.exec(runBench(['--help'], os.tmpdir()).stderr) ?? [];
  assert.ok(names !== undefined, 'the help lists the benchmarks');
  return names.split(', ');
}

for (const name of benchmarkNames().filter((one) => !testedAbove.includes(one))) {
  test(`the benchmark ${name} has figures at its smallest size`, (t) => {
    const stdout = figuresAtSmallestSize(t, name);
    assert.match(stdout, new RegExp(`^figure ${name}\\.\\S+ \\d`, 'm'));
    assert.doesNotMatch(stdout, /^figure \S+ NaN$/m);
  });
}

test('an unknown benchmark is refused with the names of those there are', () => {
  const { status, stderr } = runBench(['speed'], os.tmpdir());
  assert.equal(status, 2);
  assert.match(stderr, /write, quorum, apply, lag, read, snapshot, verify, memory/);
});
