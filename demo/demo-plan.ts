import path from 'node:path';
import type { FileSystem } from '../src/runtime/interface.ts';
import { findFreePorts } from './free-port.ts';

export const demoHost = '127.0.0.1';
export const demoUser = 'admin';

/** Permissions of files with secrets. */
const ownerOnly = 0o600;

const nodeNames = ['node-1', 'node-2', 'node-3'] as const;

/** One server of the demo. Its options are in a file, so that one short command restarts it. */
export interface NodePlan {
  readonly name: string;
  readonly port: number;
  readonly httpPort: number;
  readonly configFile: string;
  readonly logFile: string;
}

export interface DemoPlan {
  readonly directory: string;
  readonly passwordFile: string;
  readonly secretFile: string;
  /** The first one creates the database. */
  readonly nodes: readonly NodePlan[];
}

export interface PlanOptions {
  readonly directory: string;
  /** Password of the user admin. */
  readonly password: string;
  /** Secret shared by the nodes. */
  readonly secret: string;
  /** Port of the first node; the others prefer the next ones. */
  readonly port: number;
  readonly httpPort: number;
  /** Names of independent servers. Default: three nodes of a cluster. */
  readonly names?: readonly string[];
  /** Whether the named servers form a cluster by themselves, in which each new database gets a group. */
  readonly joins?: boolean;
}

/** Chooses ports, and writes the secrets and options of all servers to the demo folder. */
export async function makePlan(files: FileSystem, options: PlanOptions): Promise<DemoPlan> {
  const { directory, names = nodeNames, joins = false } = options;
  const preferred = [options.port, options.httpPort].flatMap((first) => names.map((_, index) => first + index));
  const ports = await findFreePorts(demoHost, preferred);
  const nodes = names.map((name, index) => ({
    name,
    port: ports[index] ?? 0,
    httpPort: ports[index + names.length] ?? 0,
    configFile: path.join(directory, `${name}.json`),
    logFile: path.join(directory, `${name}.log`),
  }));
  const inFolder = (name: string) => path.join(directory, name);
  const plan = { directory, passwordFile: inFolder('password'), secretFile: inFolder('secret'), nodes };
  files.makeDirectorySync(directory);
  files.writeFileAtomicSync(plan.passwordFile, Buffer.from(`${options.password}\n`), ownerOnly);
  files.writeFileAtomicSync(plan.secretFile, Buffer.from(`${options.secret}\n`), ownerOnly);
  for (const node of nodes) {
    const config = { ...configOf(plan, node, joins || names === nodeNames), ...(joins && { join: true }) };
    files.writeFileAtomicSync(node.configFile, Buffer.from(`${JSON.stringify(config, null, 2)}\n`));
  }
  return plan;
}

function configOf(plan: DemoPlan, node: NodePlan, isCluster: boolean): Record<string, unknown> {
  const cluster = {
    coordinator: 'local',
    'coordinator-dir': path.join(plan.directory, 'coordinator'),
    'cluster-secret-file': plan.secretFile,
  };
  return {
    dir: path.join(plan.directory, node.name),
    'node-name': node.name,
    address: demoHost,
    port: node.port,
    'http-port': node.httpPort,
    'admin-password-file': plan.passwordFile,
    ...(isCluster ? cluster : {}),
  };
}
