// Loaded into a server. Blocks its main thread while its data directory has a file named `blocked`.
const fs = require('node:fs');
const path = require('node:path');
const process = require('node:process');

if (require('node:worker_threads').isMainThread) {
  const file = path.join(process.argv[process.argv.indexOf('--dir') + 1], 'blocked');
  const sleeping = new Int32Array(new SharedArrayBuffer(4));
  setInterval(() => {
    while (fs.existsSync(file)) {
      Atomics.wait(sleeping, 0, 0, 50);
    }
  }, 50).unref();
}
