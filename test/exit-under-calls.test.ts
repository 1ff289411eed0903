/** Node.js aborts a process if a gRPC call arrives while it terminates the thread that serves it. Programs must keep their exit code. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import http2 from 'node:http2';
import { test } from 'node:test';
import { findFreePorts } from '../demo/free-port.ts';
import { Workplace } from './application-files/workplace.ts';
import { library } from './program.ts';
import { adminPassword } from './server-process.ts';
import { until } from './until.ts';

const rounds = 4;
const exitCode = 7;

/** Keeps several calls on their way. Resolves when the connection has ended. */
function callUntilClosed(port: number, onAnswer: () => void): Promise<void> {
  const session = http2.connect(`http://127.0.0.1:${port}`).on('error', () => {});
  const headers = { ':method': 'POST', ':path': '/grpc.health.v1.Health/Check', 'content-type': 'application/grpc' };
  const call = () => {
    if (!session.closed && !session.destroyed) {
      const stream = session.request(headers).on('error', () => {});
      stream.on('response', onAnswer).on('close', call).resume().end(Buffer.alloc(5));
    }
  };
  for (let index = 0; index < 16; index += 1) {
    call();
  }
  return new Promise((resolve) => session.on('close', resolve));
}

const openFile = (port: number) => `
  const settings = { port: ${port}, 'admin-password': '${adminPassword}' };
  fs.writeFileSync('app.db-quorate.json', JSON.stringify(settings), { mode: 0o600 });
  const db = new Database('app.db');`;

const cases = [
  {
    name: 'the library',
    output: /^$/,
    program: (port: number) => `
    const { Quorate } = await import('${import.meta.resolve(library)}');
    await Quorate.open({ directory: 'data', listen: { port: ${port} } });`,
  },
  {
    name: 'an application file with a later listener that writes',
    output: /^written$/m,
    program: (port: number) => `${openFile(port)}
    process.on('exit', () => {
      db.exec('CREATE TABLE late (x)');
      console.error('written');
    });`,
  },
  {
    name: 'an application file with a warning that is not printed yet',
    output: /^QuorateWarning: .*other.db was deleted/m,
    program: (port: number) => `${openFile(port)}
    new Database('other.db').exec('CREATE TABLE t (x)').close();
    fs.rmSync('other.db');
    process.on('SIGTERM', () => new Database('other.db'));`,
  },
];

for (const { name, output, program } of cases) {
  test(`a program exits with its own code while calls arrive: ${name}`, async (t) => {
    for (let round = 0; round < rounds; round += 1) {
      const place = new Workplace(t);
      const [port = 0] = await findFreePorts('127.0.0.1', [0]);
      const ended = place.run(`${program(port)}
        process.on('SIGTERM', () => process.exit(${exitCode}));
        setTimeout(() => {}, 60_000);
        fs.writeFileSync('pid.tmp', String(process.pid));
        fs.renameSync('pid.tmp', 'pid');`);
      await until('the program listens', () => existsSync(place.file('pid')));
      let answers = 0;
      const connections = Array.from({ length: 4 }, () => callUntilClosed(port, () => answers++));
      await until('calls are answered', () => answers > 200);
      process.kill(Number(readFileSync(place.file('pid'), 'utf8')), 'SIGTERM');
      const { end, stderr } = await ended;
      await Promise.all(connections);
      assert.equal(end, exitCode, stderr);
      assert.match(stderr, output);
    }
  });
}

for (const { name, options } of [
  { name: 'listen', options: 'listen: { port: 0 }' },
  { name: 'have a backup', options: "backup: { to: 'file://' + process.cwd() + '/backup-' + index }" },
]) {
  test(`eleven nodes that ${name} cause no warning about exit listeners, and leave none behind`, async (t) => {
    const { end, stderr } = await new Workplace(t).run(`
      const { Quorate } = await import('${import.meta.resolve(library)}');
      const before = process.listenerCount('exit');
      const nodes = [];
      for (let index = 0; index < 11; index += 1) {
        nodes.push(await Quorate.open({ directory: 'data-' + index, ${options} }));
      }
      await Promise.all(nodes.map((node) => node.close()));
      console.error('left:', process.listenerCount('exit') - before);`);
    assert.deepEqual({ end, stderr: stderr.trim() }, { end: 0, stderr: 'left: 0' });
  });
}
