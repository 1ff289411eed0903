/** Random commands, each with what it does to the world. */
import type { RandomSource } from '../random-source.ts';
import { adminPassword } from '../server-process.ts';
import {
  type Copy,
  changed,
  continues,
  hubOf,
  type Kind,
  logged,
  nameOf,
  type Place,
  placeOf,
  serverOf,
  settled,
  type World,
} from './model.ts';

export interface Setting {
  /** Whether the servers are a cluster, in which each database is on all of them. */
  readonly isCluster: boolean;
  readonly servers: readonly string[];
  /** Host and port of a server. */
  readonly address: (server: string) => string;
  /** A SQLite file with the content of the template. */
  readonly file: string;
}

export interface Step {
  /** Where the command runs. */
  readonly server: string;
  readonly args: readonly string[];
  /** Undefined if the command must be refused. */
  readonly after: World | undefined;
  /** Whether it can be refused although it is right, because of something that the world does not tell. */
  readonly mayBeRefused?: boolean;
  /** Whether the documentation says to run it again after an interruption. */
  readonly isRepeated?: boolean;
}

/** What a random command is made of. */
interface Turn extends Setting {
  readonly world: World;
  readonly random: RandomSource;
  readonly server: string;
  readonly name: string;
  /** The database of this name on this server. */
  readonly own: Copy | undefined;
  /** A database that it could have to do with. */
  readonly other: Place;
}

/** Undefined if the command makes no sense now, or nobody has specified what it does. */
type Command = (turn: Turn) => Step | undefined;

type Changes = Readonly<Record<Place, Copy | undefined>>;

/** The database that each server has from the beginning; new ones are copies of it. */
export const template = { name: 'defaultdb', row: 'first' } as const;

const names = ['red', 'blue'] as const;
const publication = 'part';
const sources = ['near', 'far'] as const;

/** Entries of a log by which a database, and each copy of it, differs from an ordinary one. */
const special = /#\d+ (hub|publication|collection)/;

const isPlain = ({ log }: Copy) => !log.some((entry) => special.test(entry));
const isPart = ({ log }: Copy) => /#\d+ publication/.test(log[0] ?? '');

const mark = ({ random }: Turn, what: string) => `${random.name('#')} ${what}`;

/** @param changes undefined if the command must be refused */
function step({ server, world, own }: Turn, args: readonly string[], changes: Changes | undefined): Step {
  const after = changes === undefined || own?.isUnloaded ? undefined : settled(changed(world, changes));
  return { server, args, after };
}

/** Whether another database of the same server takes its rows from this one. */
function isNeeded({ world, server, name }: Turn): boolean {
  const needs = (other: string, kind: Kind) =>
    (kind.is === 'publication' && kind.source === name) ||
    (kind.is === 'collection' && kind.sources.some((source) => name === `${other}-${source}`)) ||
    (kind.is === 'member' && name === `${other}-hub`);
  return [...world].some(([place, { kind }]) => serverOf(place) === server && needs(nameOf(place), kind));
}

/** Flags by which a database follows another one. */
function following({ address }: Turn, upstream: Place): string[] {
  const [host, port] = address(serverOf(upstream)).split(':');
  return [
    '--replication-enabled',
    `--replication-primary-host=${host}`,
    `--replication-primary-port=${port}`,
    `--replication-primary-database=${nameOf(upstream)}`,
    '--replication-primary-username=admin',
    `--replication-primary-password=${adminPassword}`,
  ];
}

const from = ({ address }: Turn, upstream: Place): string[] => [
  ...['--from', `${address(serverOf(upstream))}/${nameOf(upstream)}`],
  ...['--from-password', adminPassword],
];

const replicaOf = (upstream: Place | undefined, log: readonly string[] = []): Copy => ({
  kind: { is: 'replica', upstream },
  log,
});

/** The copies of a group. */
function grouped(name: string, members: readonly string[], log: readonly string[]): Changes {
  const copy: Copy = { kind: { is: 'grouped', members }, log };
  return Object.fromEntries(members.map((server) => [placeOf(server, name), copy]));
}

/** A new database with the content of the template. */
function creation(turn: Turn): Changes | undefined {
  const { isCluster, servers, server, name, own } = turn;
  const log = [mark(turn, 'created'), template.row];
  if (own !== undefined) {
    return undefined;
  }
  return isCluster ? grouped(name, servers, log) : { [placeOf(server, name)]: { kind: { is: 'ordinary' }, log } };
}

const create: Command = (turn) =>
  step(turn, ['database', 'create', turn.name, '--from-template', template.name], creation(turn));

const importFile: Command = (turn) => step(turn, ['database', 'import', turn.name, turn.file], creation(turn));

const write: Command = (turn) => {
  const { name, server, own, random } = turn;
  const row = random.name('row');
  const args = ['query', name, `INSERT INTO item (name) VALUES ('${row}')`];
  if (own === undefined || !['ordinary', 'hub', 'member', 'grouped'].includes(own.kind.is)) {
    return step(turn, args, undefined);
  }
  const after = logged(own, row);
  return step(
    turn,
    args,
    own.kind.is === 'grouped' ? grouped(name, own.kind.members, after.log) : { [placeOf(server, name)]: after },
  );
};

const remove: Command = (turn) => {
  const { name, own, server, servers } = turn;
  const args = ['database', 'delete', name, '--yes'];
  const members = own?.kind.is === 'grouped' ? own.kind.members : [server];
  const isNeededElsewhere = members.some((member) => member !== server && isNeeded({ ...turn, server: member }));
  if (isNeededElsewhere && servers.length > 1) {
    return undefined;
  }
  const changes = Object.fromEntries(members.map((member) => [placeOf(member, name), undefined]));
  // Also an unloaded one can be deleted.
  return step({ ...turn, own: undefined }, args, own === undefined || isNeeded(turn) ? undefined : changes);
};

const unload: Command = (turn) => {
  const { name, server, own } = turn;
  const args = ['database', 'unload', name];
  return own?.kind.is === 'grouped' || own?.isUnloaded
    ? undefined
    : step(turn, args, own && { [placeOf(server, name)]: { ...own, isUnloaded: true } });
};

const load: Command = (turn) => {
  const { name, server, own } = turn;
  const { isUnloaded, ...loaded } = own ?? {};
  const changes = own && { [placeOf(server, name)]: loaded as Copy };
  return own !== undefined && !isUnloaded
    ? undefined
    : step({ ...turn, own: undefined }, ['database', 'load', name], changes);
};

/** Whether a database is a replica of another one, directly or not. */
function follows(world: World, place: Place, other: Place, seen: readonly Place[] = []): boolean {
  const kind = world.get(place)?.kind;
  const upstream = kind?.is === 'replica' ? kind.upstream : undefined;
  return (
    upstream !== undefined &&
    (upstream === other || (!seen.includes(upstream) && follows(world, upstream, other, [...seen, upstream])))
  );
}

const copy: Command = (turn) => {
  const { name, server, own, other, world } = turn;
  const place = placeOf(server, name);
  const changes = own === undefined ? { [place]: replicaOf(other) } : undefined;
  // It depends on the servers between them who finds out about a loop.
  return other === place || follows(world, other, place)
    ? undefined
    : step(turn, ['database', 'create', name, ...following(turn, other)], changes);
};

const promote: Command = (turn) => {
  const { name, server, own } = turn;
  if (own?.kind.is !== 'replica' || !isPlain(own) || isNeeded(turn)) {
    return undefined;
  }
  const promoted: Copy = { kind: { is: 'ordinary' }, log: [...own.log, mark(turn, 'promoted')] };
  const changes = own.log.length === 0 ? undefined : { [placeOf(server, name)]: promoted };
  return step(turn, ['database', 'update', name, '--role', 'primary', '--force'], changes);
};

const follow: Command = (turn) => {
  const { name, server, own, other, world } = turn;
  const place = placeOf(server, name);
  const mayFollow = own !== undefined && ['ordinary', 'replica'].includes(own.kind.is) && isPlain(own);
  if (!mayFollow || isNeeded(turn) || other === place || follows(world, other, place)) {
    return undefined;
  }
  return step(turn, ['database', 'update', name, ...following(turn, other)], { [place]: replicaOf(other, own.log) });
};

const rejoin: Command = (turn) => {
  const { name, server, own, world } = turn;
  const upstream = own?.kind.is === 'replica' && own.kind.upstream ? world.get(own.kind.upstream) : undefined;
  if (own === undefined || upstream === undefined || upstream.isUnloaded || upstream.log.length === 0) {
    return undefined;
  }
  const changes = { [placeOf(server, name)]: { ...own, log: upstream.log } };
  return step(turn, ['database', 'rejoin', name, '--snapshot'], changes);
};

const createHub: Command = (turn) => {
  const { name, server, own } = turn;
  const args = ['multi', 'create', name];
  if (own?.kind.is === 'grouped' || own?.kind.is === 'hub') {
    return undefined;
  }
  const hub: Copy | undefined = own && { kind: { is: 'hub', members: [] }, log: [...own.log, mark(turn, 'hub')] };
  return step(turn, args, own?.kind.is === 'ordinary' ? { [placeOf(server, name)]: hub } : undefined);
};

const joinHub: Command = (turn) => {
  const { name, server, own, other, world } = turn;
  const hub = world.get(other);
  const replica = placeOf(server, `${name}-hub`);
  if (serverOf(other) === server || world.has(replica) || hub?.isUnloaded) {
    return undefined;
  }
  const args = ['multi', 'join', name, ...from(turn, other)];
  if (own !== undefined || hub?.kind.is !== 'hub' || hub.kind.members.some((member) => serverOf(member) === server)) {
    return step(turn, args, undefined);
  }
  const changes: Changes = {
    [other]: {
      kind: { is: 'hub', members: [...hub.kind.members, placeOf(server, name)] },
      log: [...hub.log, mark(turn, 'joined')],
    },
    [replica]: replicaOf(other),
    [placeOf(server, name)]: { kind: { is: 'member' }, log: [mark(turn, 'hub')] },
  };
  return { ...step(turn, args, changes), isRepeated: true };
};

/** A member that is gone, or that the hub no longer wants. */
const removeMember: Command = (turn) => {
  const { name, server, own, random, servers } = turn;
  const member = random.pick(servers);
  const args = ['multi', 'remove', name, member];
  if (own?.kind.is !== 'hub') {
    return undefined;
  }
  const members = own.kind.members.filter((one) => serverOf(one) !== member);
  const removed: Copy = { kind: { is: 'hub', members }, log: [...own.log, mark(turn, 'removed')] };
  return step(turn, args, members.length < own.kind.members.length ? { [placeOf(server, name)]: removed } : undefined);
};

const leave: Command = (turn) => {
  const { name, server, own, world } = turn;
  const place = placeOf(server, name);
  const args = ['multi', 'leave', name];
  if (own === undefined || own.kind.is === 'collection' || (own.kind.is === 'replica' && isNeeded(turn))) {
    return undefined;
  }
  const ordinary: Copy = { kind: { is: 'ordinary' }, log: [...own.log, mark(turn, 'left')] };
  if (own.kind.is === 'member') {
    const hubPlace = hubOf(world, place);
    const hub = hubPlace && world.get(hubPlace);
    if (hub?.kind.is !== 'hub') {
      const forced = { [place]: ordinary, [placeOf(server, `${name}-hub`)]: undefined };
      return { ...step(turn, [...args, '--force'], forced), isRepeated: true };
    }
    const members = hub.kind.members.filter((one) => one !== place);
    const changes: Changes = {
      [hubPlace as Place]: { kind: { is: 'hub', members }, log: [...hub.log, mark(turn, 'left')] },
      [placeOf(server, `${name}-hub`)]: undefined,
      [place]: ordinary,
    };
    return { ...step(turn, args, changes), isRepeated: true };
  }
  const mayLeave =
    own.kind.is === 'publication' ||
    (own.kind.is === 'hub' && own.kind.members.length === 0) ||
    (own.kind.is === 'replica' && isPart(own));
  return step(turn, args, mayLeave ? { [place]: ordinary } : undefined);
};

const publish: Command = (turn) => {
  const { name, server, own, world } = turn;
  const place = placeOf(server, `${name}-${publication}`);
  const args = ['publication', 'create', name, publication, '--table', 'item'];
  if (own === undefined || own.kind.is === 'publication' || own.kind.is === 'collection' || own.kind.is === 'member') {
    return undefined;
  }
  const published: Copy = { kind: { is: 'publication', source: name }, log: [mark(turn, 'publication')] };
  return step(turn, args, world.has(place) || own.log.length === 0 ? undefined : { [place]: published });
};

const unpublish: Command = (turn) => {
  const { name, server, world } = turn;
  const place = placeOf(server, `${name}-${publication}`);
  const found = world.get(place);
  const isIt = found?.kind.is === 'publication' && found.kind.source === name;
  // The state of one that is not open does not tell what it publishes.
  return found?.isUnloaded
    ? undefined
    : step(
        { ...turn, own: undefined },
        ['publication', 'delete', name, publication],
        isIt ? { [place]: undefined } : undefined,
      );
};

const subscribe: Command = (turn) => {
  const { name, server, own, other, world } = turn;
  const published: Place = `${other}-${publication}`;
  const upstream = world.get(published);
  const args = ['subscription', 'create', name, '--publication', publication, ...from(turn, other)];
  const mayCopy = own === undefined && upstream !== undefined;
  return upstream?.isUnloaded || (upstream !== undefined && upstream.kind.is !== 'publication')
    ? undefined
    : step(turn, args, mayCopy ? { [placeOf(server, name)]: replicaOf(published) } : undefined);
};

const collect: Command = (turn) => {
  const { name, server, own, other, world, random } = turn;
  const source = random.pick(sources);
  const place = placeOf(server, name);
  const replica = placeOf(server, `${name}-${source}`);
  const upstream = world.get(other);
  if (upstream === undefined || upstream.isUnloaded || upstream.log.length === 0 || !isPlain(upstream)) {
    return undefined;
  }
  const args = ['subscription', 'create', name, '--source', source, ...from(turn, other)];
  if (world.has(replica) || (own !== undefined && own.kind.is !== 'collection')) {
    return step(turn, args, undefined);
  }
  const before = own?.kind.is === 'collection' ? own.kind.sources : [];
  const collection: Copy = {
    kind: { is: 'collection', sources: [...before, source] },
    log: own?.log ?? [mark(turn, 'collection')],
  };
  return { ...step(turn, args, { [replica]: replicaOf(other), [place]: collection }), isRepeated: true };
};

const uncollect: Command = (turn) => {
  const { name, server, own, random } = turn;
  const source = random.pick(sources);
  const place = placeOf(server, name);
  const args = ['subscription', 'delete', name, '--source', source];
  if (own?.kind.is !== 'collection' || !own.kind.sources.includes(source)) {
    return step(turn, args, undefined);
  }
  const rest = own.kind.sources.filter((one) => one !== source);
  const collection: Copy | undefined =
    rest.length === 0 ? undefined : { ...own, kind: { is: 'collection', sources: rest } };
  return step(turn, args, { [placeOf(server, `${name}-${source}`)]: undefined, [place]: collection });
};

/** The members of the group of this name. */
function membersOf({ world, servers, name }: Turn): readonly string[] {
  const kinds = servers.map((server) => world.get(placeOf(server, name))?.kind);
  return kinds.find((kind) => kind?.is === 'grouped')?.members ?? [];
}

const createGroup: Command = (turn) => {
  const { name, server, own } = turn;
  if (own === undefined || !isPlain(own)) {
    return undefined;
  }
  const mayHaveGroup = own.kind.is === 'ordinary' && membersOf(turn).length === 0;
  const changes = mayHaveGroup ? grouped(name, [server], [...own.log, mark(turn, 'grouped')]) : undefined;
  return step(turn, ['group', 'create', name], changes);
};

const joinGroup: Command = (turn) => {
  const { name, server, own, world } = turn;
  const members = membersOf(turn);
  const [first] = members;
  const group = first === undefined ? undefined : world.get(placeOf(first, name));
  const args = ['group', 'join', name];
  if (own?.kind.is === 'grouped' || own?.isUnloaded) {
    return undefined;
  }
  if (group === undefined || own?.kind.is === 'ordinary') {
    return step(turn, args, undefined);
  }
  return own !== undefined && (own.kind.is !== 'replica' || !continues(own, group) || isNeeded(turn))
    ? undefined
    : step(turn, args, grouped(name, [...members, server], group.log));
};

const leaveGroup: Command = (turn) => {
  const { name, server, own } = turn;
  const args = ['group', 'leave', name];
  if (own?.kind.is !== 'grouped') {
    return undefined;
  }
  const rest = own.kind.members.filter((member) => member !== server);
  const left: Copy =
    rest.length === 0
      ? { kind: { is: 'ordinary' }, log: [...own.log, mark(turn, 'alone')] }
      : replicaOf(undefined, own.log);
  return step(turn, args, { ...grouped(name, rest, own.log), [placeOf(server, name)]: left });
};

const switchOver: Command = (turn) => {
  const { name, own, random } = turn;
  if (own?.kind.is !== 'grouped') {
    return undefined;
  }
  const to = random.pick(own.kind.members);
  // That one can be the primary already.
  return { ...step(turn, ['switchover', name, '--to', to], {}), mayBeRefused: true };
};

/** Those that make more of a database come more often. */
const inCluster = [create, create, importFile, write, write, write, remove, switchOver] as const;
const apart = [
  ...[create, create, importFile, write, write, write, write, remove, unload, load, load, load],
  ...[copy, copy, promote, follow, rejoin],
  ...[createHub, createHub, joinHub, joinHub, removeMember, leave],
  ...[publish, publish, unpublish, subscribe, subscribe, collect, collect, uncollect],
  ...[createGroup, joinGroup, joinGroup, leaveGroup, switchOver],
] as const;

/** Share of the commands that must be refused. */
const refusedShare = 0.15;

/** How many databases each command is tried with, before another command is. */
const attempts = 20;

/** A random command for a world. */
export function randomStep(setting: Setting, world: World, random: RandomSource): Step {
  const known = setting.isCluster ? inCluster : apart;
  const isRefused = random.chance(refusedShare);
  for (;;) {
    const command = random.pick(known);
    for (let attempt = 0; attempt < attempts; attempt += 1) {
      const next = command({ ...setting, world, random, ...randomTarget(setting, world, random) });
      if (next !== undefined && (next.after === undefined) === isRefused) {
        return next;
      }
    }
  }
}

function randomTarget({ servers }: Setting, world: World, random: RandomSource) {
  const server = random.pick(servers);
  const existing = [...world.keys()];
  const here = existing.filter((place) => serverOf(place) === server).map(nameOf);
  const name = random.pick([...names, ...here]);
  const other = random.pick([...existing, placeOf(random.pick(servers), random.pick(names))]);
  return { server, name, own: world.get(placeOf(server, name)), other };
}
