/** A peer that follows a database under an id of its choice, keeps nothing, and confirms everything or nothing. */
import type { ServiceError } from '@grpc/grpc-js';
import { type ErrorCode, isQuorateError } from '../src/errors/interface.ts';
import type { NodeClient } from '../src/grpc-client/interface.ts';
import { ExportStart, type ExportTxResponse } from '../src/proto/interface.ts';
import { errorFromGrpc } from '../src/replication/interface.ts';
import { until } from './until.ts';

export type ForgedIdentity = Pick<ExportStart, 'database' | 'replicaId' | 'replicaName'>;

export class ForgedReplica {
  readonly #stream: ReturnType<NodeClient['openExportTx']>;
  #isTaken = false;
  #refusal: ErrorCode | undefined;

  constructor(client: NodeClient, identity: ForgedIdentity, { confirms } = { confirms: true }) {
    this.#stream = client.openExportTx();
    this.#stream.on('error', (error: ServiceError) => {
      this.#refusal ??= errorFromGrpc(error).code;
    });
    this.#stream.on('data', ({ message }: ExportTxResponse) => {
      this.#isTaken ||= message?.$case === 'started';
      if (confirms && message?.$case === 'heartbeat' && message.value.unsentBytes === 0) {
        const { tipTxId } = message.value;
        const value = { durableTxId: tipTxId, appliedTxId: tipTxId };
        this.#stream.write({ message: { $case: 'acknowledgement', value } });
      }
    });
    const nothing = { txId: 0, term: 0, hash: Buffer.alloc(32) };
    const ends = { durable: nothing, committed: nothing };
    const start = { ...ExportStart.decode(new Uint8Array()), protocolMin: 1, protocolMax: 1, ...ends, ...identity };
    this.#stream.write({ message: { $case: 'start', value: start } });
  }

  /** Code of the error with which it is refused; undefined when it is taken for what it says. */
  async outcome(): Promise<ErrorCode | undefined> {
    await until('the forged replica is answered', () => this.#isTaken || this.#refusal !== undefined);
    return this.#refusal;
  }

  end(): void {
    this.#stream.cancel();
  }
}

/** Code of the error of a call; undefined when it has none. */
export async function codeOf(call: Promise<unknown>): Promise<ErrorCode | undefined> {
  try {
    await call;
    return undefined;
  } catch (error) {
    if (!isQuorateError(error)) {
      throw error;
    }
    return error.code;
  }
}
