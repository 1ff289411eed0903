import {
  placementCopiesText,
  placementMovesText,
  placementPauseText,
  placementStateText,
} from '../src/admin/interface.ts';
import type { PlacementStatus } from '../src/proto/interface.ts';
import { Hint, List } from './parts.tsx';
import { byName, numberText, sizeText } from './texts.ts';

const heading = [
  'Node',
  'Zone',
  'State',
  { number: 'Databases' },
  { number: 'Primaries' },
  { number: 'Size' },
  'Moves',
];

/** What each node has in a cluster that spreads its databases. `quorate cluster placement` shows the same. */
export function PlacementTable({ placement }: { readonly placement: PlacementStatus }) {
  return (
    <section aria-labelledby="placement">
      <h2 id="placement">Placement</h2>
      <List heading={heading}>
        {byName(placement.nodes).map((node) => (
          <tr key={node.nodeId}>
            <th scope="row">{node.name}</th>
            <td>{node.zone}</td>
            <td>{placementStateText(node)}</td>
            <td class="number">{numberText(node.copies)}</td>
            <td class="number">{numberText(node.primaries)}</td>
            <td class="number">{node.bytes === undefined ? '' : sizeText(node.bytes)}</td>
            <td>{placementMovesText(node)}</td>
          </tr>
        ))}
      </List>
      <p class="hint">{placementCopiesText(placement)}</p>
      <Hint text={placementPauseText(placement)} />
    </section>
  );
}
