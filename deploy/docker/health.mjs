/** Exits with 0 when the node in this container is alive. Uses HTTPS if the node has a certificate. */
import { existsSync, readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import process from 'node:process';

const { QUORATE_DIR: dir = '.', QUORATE_CONFIG: file = `${dir}/quorate.json` } = process.env;
const config = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : {};
const {
  QUORATE_ADDRESS: address = config.address ?? '127.0.0.1',
  QUORATE_HTTP_PORT: port = config['http-port'] ?? '3380',
  QUORATE_TLS_CERT: cert = config['tls-cert'],
  QUORATE_TLS_KEY: key = config['tls-key'],
} = process.env;

// The connection stays inside the container, so the name in the certificate does not matter.
const secure = cert && key && { rejectUnauthorized: false, cert: readFileSync(cert), key: readFileSync(key) };
const { get } = secure ? https : http;
const host = ['0.0.0.0', '::'].includes(address) ? '127.0.0.1' : address;
get({ host, port, path: '/liveness', ...secure }, ({ statusCode }) => {
  process.exit(statusCode === 200 ? 0 : 1);
}).on('error', ({ message }) => {
  process.stderr.write(`${message}\n`);
  process.exit(1);
});
