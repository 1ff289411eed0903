import { placementTable } from '../src/cli/cluster/placement-text.ts';
import { dashboardUrl } from '../src/cli/dashboard-command.ts';
import type { PlacementStatus } from '../src/proto/interface.ts';
import { untilAborted } from './demo.ts';
import { type DemoNode, startNode } from './demo-node.ts';
import { type DemoPlan, demoHost, demoUser, makePlan, type NodePlan } from './demo-plan.ts';
import type { LiveDisplay } from './live-display.ts';
import type { MultiDemoOptions } from './multi-demo.ts';
import { ProcessGroup } from './process-group.ts';

const names = ['node-1', 'node-2', 'node-3', 'node-4'];
const copies = 3;

/** With three copies, each of four nodes ends with nine of them, and leads three. */
const databases = Array.from({ length: 12 }, (_, index) => `customer-${index + 1}`);

/** Milliseconds between two refreshes of the table. */
const refreshMs = 500;

export interface GrowDemoOptions extends MultiDemoOptions {
  readonly display: Pick<LiveDisplay, 'print' | 'show' | 'isLive'>;
}

/** `npm start -- --grow`: a fourth node joins a cluster, and databases move to it. */
export class GrowDemo implements AsyncDisposable {
  readonly #options: GrowDemoOptions;
  readonly #group: ProcessGroup;
  readonly #nodes: DemoNode[] = [];

  constructor(options: GrowDemoOptions) {
    this.#options = options;
    this.#group = new ProcessGroup(({ name, logFile }) => options.display.print(`${name} has ended; see ${logFile}`));
  }

  /** Runs until the signal aborts. @throws QuorateError if a server cannot start or a step fails */
  async run(signal: AbortSignal): Promise<void> {
    try {
      await this.#show(signal);
      await untilAborted(signal);
    } catch (error) {
      if (!signal.aborted) {
        throw error;
      }
    }
  }

  async #show(signal: AbortSignal): Promise<void> {
    const { runtime, display, directory, port, httpPort } = this.#options;
    const randomText = () => Buffer.from(runtime.random.bytes(24)).toString('base64url');
    const secrets = { password: randomText(), secret: randomText() };
    const plan = await makePlan(runtime.files, { directory, ...secrets, port, httpPort, names, joins: true });
    const [one, two, three, four] = plan.nodes as readonly [NodePlan, NodePlan, NodePlan, NodePlan];
    display.print('Starting three nodes …');
    const first = await this.#start(one);
    await Promise.all([two, three].map((node) => this.#start(node)));
    await first.client.login(demoUser, secrets.password);
    await first.client.nodes.changePlacement({ copies });
    display.print(`Creating ${databases.length} databases with ${copies} copies each …`);
    const existing = new Set((await first.client.groups.list('', true)).map(({ database }) => database));
    for (const database of databases.filter((name) => !existing.has(name))) {
      signal.throwIfAborted();
      await first.client.createDatabase({ database, role: 'primary', replication: undefined });
    }
    await this.#showUntilStill(first, 3, signal);
    display.print(`${four.name} joins, and gets its share of the copies and the primaries …`);
    await this.#start(four);
    await this.#showUntilStill(first, names.length, signal);
    const { code, httpUrl } = await first.client.users.createLoginCode();
    display.print(guide(plan, dashboardUrl(httpUrl, demoHost, code)));
  }

  async #start(plan: NodePlan): Promise<DemoNode> {
    const node = await startNode(this.#group, plan);
    this.#nodes.push(node);
    return node;
  }

  /** Shows the table until a number of nodes run and nothing moves, and then keeps it on the screen. */
  async #showUntilStill({ client }: DemoNode, nodeCount: number, signal: AbortSignal): Promise<void> {
    const { display, runtime } = this.#options;
    const isStill = ({ nodes, runningMoves, plan }: PlacementStatus) =>
      nodes.filter(({ bytes, outgoing }) => bytes !== undefined && outgoing === 0).length >= nodeCount &&
      runningMoves.length === 0 &&
      plan?.moveCount === 0;
    let status = await client.nodes.placement({ plan: true });
    while (!isStill(status)) {
      display.isLive && display.show(placementTable(status.nodes).trimEnd().split('\n'));
      await runtime.timers.sleep(refreshMs, signal);
      status = await client.nodes.placement({ plan: true });
    }
    display.isLive && display.show([]);
    display.print(`\n${placementTable(status.nodes)}`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.#nodes) {
      node.client[Symbol.dispose]();
    }
    await this.#group[Symbol.asyncDispose]();
  }
}

function guide({ nodes, passwordFile }: DemoPlan, dashboard: string): string {
  const port = `--port ${nodes[0]?.port}`;
  return [
    'Try this in another terminal, in the same folder:',
    `  bin/quorate login ${demoUser} --password-file ${passwordFile} ${port}`,
    `  bin/quorate status ${port}`,
    '  # empty a node, and use it again',
    `  bin/quorate cluster drain node-2 ${port}`,
    `  bin/quorate cluster undrain node-2 ${port}`,
    `  bin/quorate cluster placement ${port}`,
    '',
    `Dashboard, logged in: ${dashboard}`,
    'Ctrl-C stops everything.',
    '',
  ].join('\n');
}
