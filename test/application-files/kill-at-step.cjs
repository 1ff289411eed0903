/** Preloaded into a program and its threads: kills it before the nth rename, removal or sync of a thread that concerns the database `app`. */
const fs = require('node:fs');

let remaining = Number(process.env.KILL_AT_STEP);

for (const name of ['renameSync', 'rmSync', 'openSync']) {
  const original = fs[name];
  fs[name] = (file, ...others) => {
    const isStep =
      /app\.db(-wal)?$|data\.sqlite$|application-file|checkpoint\.json|\/app\/settings|\/app\/content-\d$|format|files\/app/.test(
        file,
      );
    const changes = name === 'openSync' ? others[0] !== 'r' : fs.existsSync(file);
    remaining -= Number(isStep && changes);
    if (remaining === 0) {
      process.kill(process.pid, 'SIGKILL');
    }
    return original(file, ...others);
  };
}
