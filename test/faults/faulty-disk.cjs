// Loaded into each thread of a server. Makes writes and syncs of a transaction log fail as the file that `FaultyDisk` writes says.
const fs = require('node:fs');
const path = require('node:path');
const process = require('node:process');

const file = process.env.QUORATE_TEST_DISK_FAULT;
const sleeping = new Int32Array(new SharedArrayBuffer(4));
let seen = { id: undefined, calls: 0 };

function readFault() {
  return fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, 'utf8')) : undefined;
}

function isLogOf(descriptor, database) {
  const target = fs.readlinkSync(`/proc/self/fd/${descriptor}`);
  return target.endsWith('.qlog') && target.split(path.sep).includes(database);
}

function strike({ effect }) {
  if (effect === 'kill') {
    process.kill(process.pid, 'SIGKILL');
  }
  if (effect === 'full') {
    throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
  }
  while (fs.existsSync(file)) {
    Atomics.wait(sleeping, 0, 0, 500);
  }
}

for (const call of ['fdatasyncSync', 'writeSync', 'writevSync']) {
  const original = fs[call];
  fs[call] = (descriptor, ...rest) => {
    const fault = readFault();
    if (fault?.call === call.replace('writev', 'write') && isLogOf(descriptor, fault.database)) {
      seen = { id: fault.id, calls: seen.id === fault.id ? seen.calls + 1 : 1 };
      if (seen.calls > (fault.afterCalls ?? 0)) {
        strike(fault);
      }
    }
    return original(descriptor, ...rest);
  };
}
require('node:module').syncBuiltinESMExports();
