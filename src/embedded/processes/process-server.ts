import { processSocketFolder } from '../../config/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { type RoleEvent, version } from '../../node/interface.ts';
import { acceptProcesses, type ProcessLink, type Runtime } from '../../runtime/interface.ts';
import { type OpenedNode, ServedProcess } from './served-process.ts';

/** Serves a node to the other processes that use its folder. */
export class ProcessServer {
  readonly #directory: string;
  readonly #opened: Promise<OpenedNode>;
  readonly #runtime: Runtime;
  readonly #served = new Set<ServedProcess>();
  #listening: Awaited<ReturnType<typeof acceptProcesses>> | undefined;

  /** @param opened processes that start at the same time wait for this */
  constructor(directory: string, opened: Promise<OpenedNode>, runtime: Runtime) {
    this.#directory = directory;
    this.#opened = opened;
    this.#runtime = runtime;
  }

  /** Whether any process is served. This one is, too, if it has continued after another. */
  get hasOthers(): boolean {
    return this.#served.size > 0;
  }

  /** Accepts processes until `close`. */
  async listen(): Promise<void> {
    try {
      this.#listening ??= await acceptProcesses(processSocketFolder(this.#directory), (link, userId) =>
        this.serve(link, userId),
      );
    } catch (error) {
      // The disk may be full or read-only, which must not prevent reads.
      this.#runtime.logger.warn({ error: asQuorateError(error).message }, 'other processes cannot use this node');
    }
  }

  /** @param userId present if the process has fewer permissions than this one */
  serve(link: ProcessLink, userId?: number): void {
    const user = userId === undefined ? undefined : { userId, directory: this.#directory };
    const process = ServedProcess.serve({ link, user, version, opened: this.#opened, runtime: this.#runtime });
    this.#served.add(process);
    link.onClose(() => this.#served.delete(process));
  }

  tellRole(event: RoleEvent): void {
    for (const process of this.#served) {
      process.tellRole(event);
    }
  }

  async close(): Promise<void> {
    const listening = this.#listening;
    this.#listening = undefined;
    await Promise.all([...this.#served].map((process) => process.close()));
    await listening?.close();
  }
}
