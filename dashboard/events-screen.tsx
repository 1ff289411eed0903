import type { Event, NodeSummary } from '../src/proto/interface.ts';
import { usePolled } from './hooks.ts';
import { Command, Concerned, Failure, Hint, Level, Notice, OtherNodes } from './parts.tsx';
import { countText, momentText, numberText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 5_000;

/** Refused attempts to become primary are one entry with what they belong to. */
interface Entry {
  readonly event: Event;
  readonly refused: readonly Event[];
}

/** What happened on all nodes, newest first. */
export function EventsScreen({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const { answer, error } = usePolled('activity/events', { everywhere: true }, lookMs);
  if (answer === undefined) {
    return error === undefined ? <p class="hint">Loading …</p> : <Failure error={error} />;
  }
  const { events, missing } = answer;
  return (
    <section>
      <div class="toolbar">
        <h1>What happened</h1>
        <span class="hint">
          Equivalent command: <Command text="quorate events" />
        </span>
      </div>
      {missing.map((text) => (
        <Notice key={text}>Missing events from {text}</Notice>
      ))}
      <OtherNodes nodes={nodes.filter(({ name }) => !missing.some((text) => text.startsWith(`${name}:`)))} />
      {events.length === 0 ? (
        <p class="hint">Nothing so far</p>
      ) : (
        <ul class="problems events">
          {entriesOf(events).map(({ event, refused }) => (
            <Happened key={`${event.node} ${event.atMs} ${event.text}`} event={event} refused={refused} />
          ))}
        </ul>
      )}
    </section>
  );
}

/** @param events newest first */
function entriesOf(events: readonly Event[]): readonly Entry[] {
  const entries: Entry[] = [];
  for (const event of events) {
    const newer = entries.at(-1);
    if (event.kind === 'refused' && newer !== undefined && ['refused', 'elected'].includes(newer.event.kind)) {
      entries[entries.length - 1] = { ...newer, refused: [...newer.refused, event] };
    } else {
      entries.push({ event, refused: [] });
    }
  }
  return entries;
}

function Happened({ event, refused }: Entry) {
  return (
    <li>
      <Level level={event.level} />
      <time dateTime={new Date(event.lastAtMs).toISOString()}>{momentText(event.lastAtMs)}</time>
      <div>
        <Told event={event} />
        {refused.length > 0 && (
          <details>
            <summary>{countText(refused.length, 'refused attempt')}</summary>
            {refused.map((one) => (
              <Told key={`${one.node} ${one.atMs}`} event={one} />
            ))}
          </details>
        )}
      </div>
    </li>
  );
}

function Told({ event: { node, text, detail, databases, count, times, atMs } }: { readonly event: Event }) {
  return (
    <>
      <p>
        <Concerned databases={databases} count={count} />
        {text}
        {!text.includes(node) && <small> on {node}</small>}
        {times > Math.max(1, count) && (
          <small>
            , {numberText(times)} times since {momentText(atMs)}
          </small>
        )}
      </p>
      <Hint text={detail} />
    </>
  );
}
