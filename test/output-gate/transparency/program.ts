/** The program under test. It writes to its database all the time, and plays its side of each plan that it is sent. */
import { once } from 'node:events';
import net from 'node:net';
import tls from 'node:tls';
import { Database } from '../../application-files/workplace.ts';
import { host } from './connections.ts';
import { Mailbox } from './mailbox.ts';
import type { Plan } from './plans.ts';
import { scenarios } from './scenarios.ts';
import { Side, type Surroundings } from './side.ts';

/** Shorter than a round trip to the bucket, so that some write is always unacknowledged. */
const writePauseMs = 15;

/** A probe commits, and then sends a word to the port. */
export type Order =
  | { readonly kind: 'play'; readonly plan: Plan }
  | { readonly kind: 'probe'; readonly port: number }
  | { readonly kind: 'ping' };

export interface ProgramOptions extends Pick<Surroundings, 'folder' | 'tls'> {
  readonly hasGate: boolean;
}

export async function runProgram({ hasGate, ...options }: ProgramOptions): Promise<void> {
  const db = new Database('app.db');
  db.exec('PRAGMA journal_mode = WAL; CREATE TABLE visit (number INTEGER PRIMARY KEY)');
  const insert = db.prepare('INSERT INTO visit DEFAULT VALUES');
  const commit = () => void insert.run();
  const keepWriting = () => {
    const startMs = performance.now();
    commit();
    // Without the gate, a write blocks. The longer pause leaves most of the time to the plans.
    setTimeout(keepWriting, Math.max(writePauseMs, hasGate ? 0 : 4 * (performance.now() - startMs)));
  };
  const mailbox = new Mailbox(options.folder);
  tls.setDefaultCACertificates([options.tls.ca]);
  keepWriting();
  console.log('the app is ready');
  for (let number = 0; ; number++) {
    const order = await mailbox.receive<Order>(`order ${number}`);
    if (order.kind === 'play') {
      void new Side(order.plan, { ...options, name: 'program', commit }).play(scenarios[order.plan.scenario]!);
    } else if (order.kind === 'probe') {
      const socket = net.connect(order.port, host);
      await once(socket, 'connect');
      commit();
      socket.end('committed');
    }
    mailbox.post(`taken ${number}`);
  }
}
