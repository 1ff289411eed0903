/** Keeps an application on loopback, and gives it the real better-sqlite3 if ORIGINAL_DRIVER has its URL. */
import dns from 'node:dns';
import { registerHooks, syncBuiltinESMExports } from 'node:module';
import net from 'node:net';

/** Ends the process, because the application could catch an error and hide it. */
function refuse(host) {
  console.error(new Error(`the application wants to contact ${host}`));
  process.exit(70);
}

const { connect } = net.Socket.prototype;
net.Socket.prototype.connect = function (...args) {
  const [first, second] = args.flat();
  const { host, path } = typeof first === 'object' ? first : { host: second };
  return path || host === '127.0.0.1' ? connect.apply(this, args) : refuse(host);
};

for (const resolver of [dns, dns.promises, dns.Resolver.prototype, dns.promises.Resolver.prototype]) {
  for (const name of Object.keys(dns).filter((one) => one.startsWith('resolve'))) {
    resolver[name] = refuse;
  }
}
syncBuiltinESMExports();

const url = process.env.ORIGINAL_DRIVER;
if (url !== undefined) {
  registerHooks({
    resolve: (name, context, next) => (name === 'better-sqlite3' ? { url, shortCircuit: true } : next(name, context)),
  });
}
