import { useState } from 'preact/hooks';
import type { NodeSummary, SeriesResponse } from '../src/proto/interface.ts';
import { askable, usePolledNodes } from './hooks.ts';
import { OtherNodes } from './parts.tsx';
import { durationText, numberText, sizeText, timeText } from './texts.ts';

/** A node measures every 10 seconds. */
const lookMs = 5_000;

/** Number of the colours in charts.css. */
const colours = 6;

/** How the values of several nodes become that of the cluster. */
const combinations = {
  total: (values: readonly number[]) => values.reduce((sum, value) => sum + value, 0),
  highest: (values: readonly number[]) => Math.max(...values),
  lowest: (values: readonly number[]) => Math.min(...values),
};

interface Measure {
  readonly title: string;
  readonly field: Exclude<keyof SeriesResponse, 'untilMs' | 'intervalMs'>;
  readonly text: (value: number) => string;
  readonly combination: keyof typeof combinations;
  /** The axis reaches at least this far, so that noise does not look like a peak. */
  readonly leastTop: number;
}

const rateText = (value: number) => numberText(value >= 10 ? Math.round(value) : Math.round(value * 10) / 10);
const percentText = (value: number) => `${Math.round(value)} %`;

const measures: readonly Measure[] = [
  { title: 'Writes per second', field: 'writesPerSecond', text: rateText, combination: 'total', leastTop: 2 },
  { title: 'Reads per second', field: 'readsPerSecond', text: rateText, combination: 'total', leastTop: 2 },
  { title: 'Behind the primary', field: 'lagMs', text: durationText, combination: 'highest', leastTop: 100 },
  { title: 'CPU (% of one core)', field: 'cpuPercent', text: percentText, combination: 'highest', leastTop: 10 },
  { title: 'Memory', field: 'memoryBytes', text: sizeText, combination: 'highest', leastTop: 2 },
  { title: 'Free disk space', field: 'freeDiskBytes', text: sizeText, combination: 'lowest', leastTop: 2 },
];

interface NodeSeries {
  readonly name: string;
  /** Class of its colour. */
  readonly colour: string;
  readonly series: SeriesResponse;
}

/** The last hour of all nodes that this one can ask. Only for those who can read all databases. */
export function LastHour({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const { answer } = usePolledNodes(askable(nodes), 'activity/series', {}, lookMs);
  if (answer === undefined) {
    return null;
  }
  const measured = nodes.flatMap(({ nodeId, name }, index): NodeSeries[] => {
    const series = answer.find(({ node }) => node.nodeId === nodeId)?.answer;
    return series === undefined || series.untilMs === 0 ? [] : [{ name, colour: `series-${index % colours}`, series }];
  });
  const silent = nodes.filter(
    ({ nodeId, reachable }) => reachable === false || answer.some(({ node, error }) => node.nodeId === nodeId && error),
  );
  return (
    <section aria-labelledby="hour">
      <div class="toolbar">
        <h2 id="hour">The last hour</h2>
        {measured.map(({ name, colour }) => (
          <span key={name} class={`legend ${colour}`}>
            {name}
          </span>
        ))}
      </div>
      {silent.length > 0 && <p class="hint">No answer from {silent.map(({ name }) => name).join(', ')}.</p>}
      <OtherNodes nodes={nodes} />
      {measured.length === 0 ? (
        <p class="hint">The first values appear 10 seconds after startup.</p>
      ) : (
        <div class="charts">
          {measures.map((measure) => (
            <Chart key={measure.field} measure={measure} nodes={measured} />
          ))}
        </div>
      )}
    </section>
  );
}

/** The next round number whose half is round, too. */
function axisTop(highest: number): number {
  const power = 10 ** Math.floor(Math.log10(highest));
  return power * ([1, 2, 3, 4, 6, 8].find((factor) => factor * power >= highest) ?? 10);
}

/**
 * A line for each node, with the newest value of the cluster or the one under the pointer. Values are matched by their age, counted in
 * intervals: all nodes measure equally often, but their clocks can differ.
 */
function Chart({ measure, nodes }: { readonly measure: Measure; readonly nodes: readonly NodeSeries[] }) {
  const { title, field, text, combination, leastTop } = measure;
  const [pointedAge, setPointedAge] = useState<number>();
  const count = Math.max(...nodes.map(({ series }) => series[field].length));
  const top = axisTop(Math.max(leastTop, ...nodes.flatMap(({ series }) => series[field])));
  const untilMs = Math.max(...nodes.map(({ series }) => series.untilMs));
  const timeAt = (age: number) => timeText(untilMs - age * (nodes[0]?.series.intervalMs ?? 0));
  const clusterAt = (age: number) =>
    text(combinations[combination](nodes.flatMap(({ series }) => series[field].at(-1 - age) ?? [])));
  const age = Math.min(pointedAge ?? 0, count - 1);
  const point = ({ currentTarget, clientX }: PointerEvent) => {
    const { right, width } = (currentTarget as Element).getBoundingClientRect();
    setPointedAge(Math.max(0, Math.round(((right - clientX) / width) * count)));
  };
  return (
    <figure>
      <figcaption>
        {title} <strong>{clusterAt(age)}</strong> {nodes.length > 1 && <small>{combination}</small>}
      </figcaption>
      <Axis name="values" labels={[top, top / 2, 0].map(text)} />
      <div class="plot">
        <svg
          viewBox={`0 0 ${count} 1`}
          preserveAspectRatio="none"
          role="img"
          aria-label={`${title}: now ${clusterAt(0)}`}
          onPointerDown={point}
          onPointerMove={point}
          onPointerLeave={({ pointerType }) => pointerType === 'touch' || setPointedAge(undefined)}
        >
          <path d={`M0,0H${count}M0,0.5H${count}M0,1H${count}`} />
          {nodes.map(({ name, colour, series }) => (
            <polyline key={name} class={colour} points={pointsOf(series[field], count, top)} />
          ))}
          {pointedAge !== undefined && <path class="pointer" d={`M${count - age},0V1`} />}
        </svg>
        {pointedAge !== undefined && (
          <Readout measure={measure} nodes={nodes} age={age} time={timeAt(age)} isLeft={age < count / 2} />
        )}
      </div>
      <Axis name="times" labels={[count, count / 2, 0].map(timeAt)} />
    </figure>
  );
}

/** A value is about the interval before it, so the first one also begins the line. */
function pointsOf(values: readonly number[], count: number, top: number): string {
  const start = count - values.length;
  return [values[0] ?? 0, ...values].map((value, index) => `${start + index},${1 - value / top}`).join(' ');
}

function Axis({ name, labels }: { readonly name: string; readonly labels: readonly string[] }) {
  return (
    <div class={`axis ${name}`}>
      {labels.map((label, index) => (
        <small key={index}>{label}</small>
      ))}
    </div>
  );
}

interface ReadoutProps {
  readonly measure: Measure;
  readonly nodes: readonly NodeSeries[];
  readonly age: number;
  readonly time: string;
  /** It is on the side where the pointer is not. */
  readonly isLeft: boolean;
}

/** The value of each node under the pointer. */
function Readout({ measure: { field, text }, nodes, age, time, isLeft }: ReadoutProps) {
  return (
    <div class={isLeft ? 'readout left' : 'readout'} role="tooltip">
      <small>{time}</small>
      {nodes.map(({ name, colour, series }) => {
        const value = series[field].at(-1 - age);
        return (
          <p key={name} class={`legend ${colour}`}>
            {name} <strong>{value === undefined ? 'not running' : text(value)}</strong>
          </p>
        );
      })}
    </div>
  );
}
