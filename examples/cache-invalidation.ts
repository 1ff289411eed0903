/** A cache whose entries are removed when their rows change. */
import { Quorate } from 'quorate';
import { temporaryFolder } from './temporary-folder.ts';

using folder = temporaryFolder();
await using quorate = await Quorate.open({ directory: folder.path });
const db = await quorate.openOrCreate('shop');
await db.run('CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, price REAL)');
await db.run("INSERT INTO product VALUES (1, 'Teapot', 24.5)");

const pages = new Map<number, Promise<string>>();

function productPage(id: number): Promise<string> {
  const page = pages.get(id) ?? render(id);
  // Stored before the query has ended, so that a change in the meantime removes it.
  pages.set(id, page);
  return page;
}

async function render(id: number): Promise<string> {
  const product = await db.get('SELECT name, price FROM product WHERE id = ?', [id]);
  return product === undefined ? 'Not found' : `<h1>${product.name}</h1> ${product.price} €`;
}

async function forgetChangedPages(after: string): Promise<void> {
  // A migration that rebuilds the table can change any page, so it must end the stream.
  const options = { after, tables: ['product'], ignoreDrops: false };
  for await (const { changes } of db.changes<{ id: number }>(options)) {
    // An UPDATE can change the id: then two pages are outdated.
    for (const row of changes.flatMap(({ before, after }) => [before, after])) {
      pages.delete(row?.id ?? 0);
    }
    // This example ends after the first change. Yours continues.
    return;
  }
}

async function printPages(): Promise<void> {
  console.log(`1: ${await productPage(1)}, 2: ${await productPage(2)}`);
}

const forgetting = forgetChangedPages(db.position());
await printPages();
await db.run('UPDATE product SET id = 2, price = 19 WHERE id = 1');
await forgetting;
await printPages();
