/**
 * Evens out one kind of load, copies or primaries, by steps that each take one unit from a node to another.
 *
 * Moving whatever makes two nodes more equal would move something after each new database. So nothing moves while the nodes are within a
 * tolerance; once they are not, they are made as equal as the rules allow. Each step, or pair of steps, goes to a node with at least two
 * fewer, which lowers the sum of the squares of the loads, so the steps end. The fullest node always gives first, so that none gives what
 * it must get back.
 */
import { isInService, type Layout, type NodeLoad, type PlacedDatabase } from './layout.ts';

/** A kind of load, and how it moves. */
export interface Leveling {
  readonly load: 'copies' | 'primaries';
  /** The nodes that may give up their load of this database. */
  readonly sourcesOf: (placed: PlacedDatabase) => readonly NodeLoad[];
  /** A small whole number. A node gives up the databases with the lowest one first. */
  readonly costOf: (placed: PlacedDatabase, source: NodeLoad) => number;
  /** The node with the least load that may take over from `source`. */
  readonly chooseTarget: (placed: PlacedDatabase, source: NodeLoad) => NodeLoad | undefined;
  readonly takeStep: (placed: PlacedDatabase, source: NodeLoad, target: NodeLoad) => void;
}

/** Two nodes may differ by this share of the mean, and always by `minTolerance`. */
const toleranceShare = 0.04;
const minTolerance = 2;

/** Whether a step is wanted, by the loads of its nodes. It must not turn false for a target with less load. */
type StepRule = (sourceLoad: number, targetLoad: number) => boolean;

const evensOut: StepRule = (source, target) => source - target > 1;

interface Step {
  readonly placed: PlacedDatabase;
  readonly source: NodeLoad;
  readonly target: NodeLoad;
}

/** See the top of this file. */
export function level(layout: Layout, leveling: Leveling): void {
  const nodes = layout.nodes.filter(isInService);
  const loads = nodes.map((node) => node[leveling.load]);
  const mean = loads.reduce((sum, load) => sum + load, 0) / nodes.length;
  const least = Math.min(...loads);
  // A node without any copy is probably new, and gets its share even of very few databases.
  const smallest = leveling.load === 'copies' && least === 0 ? 1 : minTolerance;
  const tolerance = Math.max(smallest, toleranceShare * mean);
  if (Math.max(...loads) - least <= tolerance) {
    return;
  }
  // Zones and pins can keep nodes unequal forever. Those that could be more equal then still have a tolerance.
  const stepTolerance = Math.max(smallest, tolerance / 2);
  const exceedsTolerance: StepRule = (source, target) => source - target > stepTolerance;
  if (
    !hasStep(layout, leveling, exceedsTolerance, least) &&
    findTwoSteps(layout, leveling, exceedsTolerance).length === 0
  ) {
    return;
  }
  // Steps across the mean come first, because any other step passes load through a third node. A target that lacks less than one
  // unit has its share already.
  const crossesMean: StepRule = (source, target) => source > mean && target + 1 <= mean;
  while (takeSteps(nodes, layout.databases, leveling, crossesMean)) {
    // A step can make another one possible for a database that was passed over.
  }
  while (takeSteps(nodes, layout.databases, leveling, evensOut) || takeTwoSteps(layout, leveling)) {
    // Each round lowers the sum of the squares of the loads.
  }
}

function hasStep({ databases }: Layout, leveling: Leveling, isWanted: StepRule, leastLoad: number): boolean {
  const mayGive = (source: NodeLoad) => isInService(source) && isWanted(source[leveling.load], leastLoad);
  return databases.some((placed) =>
    leveling.sourcesOf(placed).some((source) => mayGive(source) && wantedTarget(placed, source, leveling, isWanted)),
  );
}

/**
 * Finds two steps that together act as a wanted one; empty if there are none. A primary can move only to a member of its database, so
 * its load may have to pass through a third node. Copies are too costly for that.
 */
function findTwoSteps({ databases }: Layout, { load, sourcesOf, chooseTarget }: Leveling, isWanted: StepRule): Step[] {
  if (load === 'copies') {
    return [];
  }
  const steps = databases.flatMap((placed) =>
    sourcesOf(placed).flatMap((source) => {
      const target = isInService(source) ? chooseTarget(placed, source) : undefined;
      return target === undefined || target === source ? [] : [{ placed, source, target }];
    }),
  );
  const bestBySource = new Map<NodeLoad, Step>();
  for (const step of steps) {
    if (step.target[load] < (bestBySource.get(step.source)?.target[load] ?? Infinity)) {
      bestBySource.set(step.source, step);
    }
  }
  for (const first of steps) {
    const second = bestBySource.get(first.target);
    if (second !== undefined && isWanted(first.source[load], second.target[load])) {
      return [first, second];
    }
  }
  return [];
}

/** Returns whether there were two such steps. */
function takeTwoSteps(layout: Layout, leveling: Leveling): boolean {
  const steps = findTwoSteps(layout, leveling, evensOut);
  for (const { placed, source, target } of steps) {
    leveling.takeStep(placed, source, target);
  }
  return steps.length > 0;
}

function wantedTarget(
  placed: PlacedDatabase,
  source: NodeLoad,
  { load, chooseTarget }: Leveling,
  isWanted: StepRule,
): NodeLoad | undefined {
  const target = chooseTarget(placed, source);
  return target !== undefined && isWanted(source[load], target[load]) ? target : undefined;
}

/** Lets each node offer each of its databases at most once. Returns whether any step was taken. */
function takeSteps(
  nodes: readonly NodeLoad[],
  databases: readonly PlacedDatabase[],
  leveling: Leveling,
  isWanted: StepRule,
): boolean {
  const { load } = leveling;
  const leastLoad = () => nodes.reduce((least, node) => Math.min(least, node[load]), Infinity);
  const sources = nodes.filter((node) => isWanted(node[load], leastLoad()));
  const offers = offersOf(sources, databases, leveling);
  let hasStepped = false;
  while (sources.length > 0) {
    const source = sources.reduce((fullest, node) => (node[load] > fullest[load] ? node : fullest));
    const offered = isWanted(source[load], leastLoad()) ? offers.get(source) : undefined;
    if (offered !== undefined && takeFirstStep(offered, source, leveling, isWanted)) {
      hasStepped = true;
    } else {
      sources.splice(sources.indexOf(source), 1);
    }
  }
  return hasStepped;
}

function takeFirstStep(
  offered: Iterator<PlacedDatabase, void>,
  source: NodeLoad,
  leveling: Leveling,
  isWanted: StepRule,
): boolean {
  for (let placed = offered.next().value; placed !== undefined; placed = offered.next().value) {
    const target = wantedTarget(placed, source, leveling, isWanted);
    if (target !== undefined) {
      leveling.takeStep(placed, source, target);
      return true;
    }
  }
  return false;
}

/** The databases that each node may give up. */
function offersOf(
  sources: readonly NodeLoad[],
  databases: readonly PlacedDatabase[],
  { sourcesOf, costOf }: Leveling,
): Map<NodeLoad, Iterator<PlacedDatabase, void>> {
  const lists = new Map(sources.map((source): [NodeLoad, PlacedDatabase[]] => [source, []]));
  for (const placed of sources.length === 0 ? [] : databases) {
    for (const source of sourcesOf(placed)) {
      lists.get(source)?.push(placed);
    }
  }
  return new Map(
    lists
      .entries()
      .map(([source, list], index) => [
        source,
        cheapestFirst(shuffled(list, index), (placed) => costOf(placed, source)),
      ]),
  );
}

/** Sorting would not do: the steps of other nodes raise the cost of a database while it waits. */
function* cheapestFirst(
  databases: PlacedDatabase[],
  costOf: (placed: PlacedDatabase) => number,
): Generator<PlacedDatabase, void> {
  let waiting = databases;
  for (let cost = 0; waiting.length > 0; cost++) {
    const dearer: PlacedDatabase[] = [];
    for (const placed of waiting) {
      if (costOf(placed) <= cost) {
        yield placed;
      } else {
        dearer.push(placed);
      }
    }
    waiting = dearer;
  }
}

/**
 * Mixes the databases in a fixed way, so that a new node gets old and new ones alike, and with them its share of the bytes and of the
 * work. This is the shuffle of Fisher and Yates, with the linear congruential generator of Numerical Recipes.
 * @param seed differs between nodes. With one order, some nodes would share all their databases, and could not replace each other
 */
function shuffled(databases: readonly PlacedDatabase[], seed: number): PlacedDatabase[] {
  const mixed: PlacedDatabase[] = [];
  let state = seed;
  for (const placed of databases) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    const index = Math.floor((state / 2 ** 32) * (mixed.length + 1));
    mixed.push(mixed[index] ?? placed);
    mixed[index] = placed;
  }
  return mixed;
}
