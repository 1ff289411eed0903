import type {
  DatabaseSummary,
  Finding,
  NodeSummary,
  NodeVitals,
  Placement,
  SummaryResponse,
} from '../src/proto/interface.ts';
import { LastHour } from './charts.tsx';
import { routeTo, useAnswer } from './hooks.ts';
import { Concerned, DatabaseName, Hint, Level, NodeLink } from './parts.tsx';
import { PlacementTable } from './placement-table.tsx';
import { listTables } from './tables.ts';
import { byName, countText, durationText, lagText, momentText, numberText, sentence, sizeText } from './texts.ts';
import { endsSoon, useVitals } from './vitals.ts';

/** With more nodes, the drawing leaves out words. */
const wideNodes = 7;

/** Databases in the drawing; the screen for databases has all. */
const drawnDatabases = 12;

/** Every server has `systemdb` and `defaultdb`. */
const builtInDatabases = 2;

export function OverviewScreen({ summary }: { readonly summary: SummaryResponse }) {
  const { outlook, problems, databases, counts } = summary;
  // Their order must not depend on the node that is asked.
  const nodes = byName(summary.nodes);
  return (
    <>
      <Outlook outlook={outlook} />
      {summary.sysadmin && counts?.all === builtInDatabases && !summary.placement?.databases && <FirstDatabase />}
      {problems.length > 0 && (
        <section aria-labelledby="problems">
          <h2 id="problems">What needs you</h2>
          <ul class="problems">
            {problems.map((problem) => (
              <Problem key={problem.text} problem={problem} />
            ))}
          </ul>
        </section>
      )}
      <section aria-labelledby="nodes">
        <h2 id="nodes">Nodes and databases</h2>
        <Drawing nodes={nodes} databases={databases.slice(0, drawnDatabases)} />
        <p class="hint">
          {countText(counts?.all ?? 0, 'database')}, {sizeText(counts?.sizeBytes ?? 0)}
          {counts !== undefined && counts.idle > 0 && `, ${numberText(counts.idle)} idle`}
        </p>
      </section>
      {summary.placement !== undefined && <PlacementTable placement={summary.placement} />}
      {summary.sysadmin && <LastHour nodes={nodes} />}
    </>
  );
}

/** One sentence that says whether it is all right. What is not has its hint below. */
function Outlook({ outlook }: { readonly outlook: readonly Finding[] }) {
  const hints = outlook.filter(({ level, hint }) => hint !== '' && level !== 'fine');
  return (
    <section class="outlook">
      <h1 aria-live="polite">
        {outlook.map(({ text, level }, index) => (
          <span key={index} class={level}>
            {index === 0 ? sentence(text) : text}
            {index === outlook.length - 1 ? '.' : '; '}
          </span>
        ))}
      </h1>
      {hints.map(({ text, hint }) => (
        <Hint key={text} text={hint} />
      ))}
    </section>
  );
}

/** Where to begin on a server without any tables. */
function FirstDatabase() {
  const { answer: tables } = useAnswer(() => listTables('defaultdb'), []);
  return tables?.length !== 0 ? null : (
    <div class="next-step">
      <p>This server has no data yet. Create a database or upload a SQLite file, then connect your program.</p>
      <a class="action main" href={routeTo('new-database')}>
        Create a database
      </a>
    </div>
  );
}

function Problem({ problem: { level, text, hint, databases, count } }: { readonly problem: Finding }) {
  return (
    <li>
      <Level level={level} />
      <div>
        <p>
          <Concerned databases={databases} count={count} />
          {sentence(text)}
        </p>
        <Hint text={hint} />
      </div>
    </li>
  );
}

interface DrawingProps {
  readonly nodes: readonly NodeSummary[];
  readonly databases: readonly DatabaseSummary[];
}

/** Columns are nodes, rows are databases. A line leads from the primary to its replicas. */
function Drawing({ nodes, databases }: DrawingProps) {
  const vitals = useVitals(nodes);
  return (
    <div class="scroll">
      <table class={`drawing ${nodes.length > wideNodes ? 'compact' : ''}`}>
        <thead>
          <tr>
            <td />
            {nodes.map((node) => (
              <th key={node.nodeId} scope="col">
                <NodeHead node={node} vitals={vitals.get(node.nodeId)} />
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {databases.map((database) => (
            <DatabaseRow key={database.database} database={database} nodes={nodes} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function NodeHead({ node, vitals }: { readonly node: NodeSummary; readonly vitals: NodeVitals | undefined }) {
  const { name, reachable, version, versions } = node;
  const level = reachable === false ? 'broken' : 'fine';
  const certificateMs = vitals?.certificateExpiresAtMs;
  return (
    <div class="node">
      <span class="name">
        <Level level={level} /> {node.vitals === undefined ? <NodeLink node={node} /> : name}
      </span>
      <small>{reachable === false ? 'cannot be reached' : version}</small>
      {versions !== undefined && (
        <small>
          Node.js {versions.node}, SQLite {versions.sqlite}
        </small>
      )}
      {vitals !== undefined && (
        <small>
          {Math.round(100 * vitals.processor)} % of a core, {sizeText(vitals.memoryBytes)}
          <br />
          {sizeText(vitals.freeBytes)} disk free, up {durationText(vitals.uptimeMs)}
        </small>
      )}
      {certificateMs !== undefined && endsSoon(certificateMs) && (
        <small class="late">certificate valid until {momentText(certificateMs)}</small>
      )}
    </div>
  );
}

function DatabaseRow({
  database,
  nodes,
}: {
  readonly database: DatabaseSummary;
  readonly nodes: readonly NodeSummary[];
}) {
  const { placements, condition } = database;
  const columns = nodes.map(({ nodeId }) => placements.find((placement) => placement.nodeId === nodeId));
  const first = columns.findIndex((placement) => placement !== undefined);
  const last = columns.findLastIndex((placement) => placement !== undefined);
  return (
    <tr>
      <th scope="row">
        <Level level={condition?.level ?? 'fine'} />
        <DatabaseName name={database.database} />
      </th>
      {columns.map((placement, index) => (
        <td key={nodes[index]?.nodeId} class={lineOf(index, first, last, placement !== undefined)}>
          {placement !== undefined && <Copy placement={placement} state={database.state} />}
        </td>
      ))}
    </tr>
  );
}

/** Parts of the line through a cell. */
function lineOf(index: number, first: number, last: number, hasCopy: boolean): string {
  const isInside = index > first && index < last;
  return isInside && !hasCopy
    ? 'through'
    : `${index > first && index <= last ? 'before' : ''} ${index >= first && index < last ? 'after' : ''}`;
}

/** A copy of a database: filled for the primary, a ring for a replica. */
function Copy({ placement, state }: { readonly placement: Placement; readonly state: string }) {
  const { role, reachable } = placement;
  const isAway = reachable === false;
  const lag = isAway ? '' : lagText(placement);
  return (
    <span class={`copy ${role} ${isAway ? 'away' : ''} ${state === 'idle' ? 'idle' : ''}`}>
      <i />
      <small class={lag === '' ? '' : 'late'}>{isAway ? 'away' : lag || role}</small>
    </span>
  );
}
