/** Runs the node of a folder for another process: `holder.ts library FOLDER`, or `holder.ts adapter FILE`. Ends with its parent. */
import process from 'node:process';
import { Adapter, Quorate } from './packages.ts';

const [kind, place = ''] = process.argv.slice(2);
const held = kind === 'adapter' ? new Adapter(place) : await Quorate.open({ directory: place });
process.once('disconnect', async () => {
  await held.close();
  process.exit();
});
process.send?.('ready');
