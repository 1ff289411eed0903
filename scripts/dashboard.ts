import { globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { brotliCompressSync } from 'node:zlib';
import { build } from 'esbuild';

const root = fileURLToPath(new URL('..', import.meta.url));
const sources = path.join(root, 'dashboard');

/** Builds the page that servers show to browsers. Its files are packed, because that is how they are sent, and how little room they take. */
export async function buildDashboard(folder: string): Promise<void> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: sources,
    entryPoints: { app: 'main.tsx', style: 'style.css' },
    outdir: 'dist',
    chunkNames: '[name]',
    bundle: true,
    splitting: true,
    minify: true,
    write: false,
    metafile: true,
    logLevel: 'warning',
    format: 'esm',
    target: 'es2022',
    jsx: 'automatic',
    jsxImportSource: 'preact',
    define: { 'process.env.NODE_ENV': '"production"' },
  });
  const files: (readonly [string, string | Uint8Array])[] = [
    ...['index.html', 'icon.svg'].map((name) => [name, readFileSync(path.join(sources, name))] as const),
    ...outputFiles.map((file) => [path.basename(file.path), file.contents] as const),
    ['licenses.txt', licensesOf(Object.keys(metafile.inputs))],
  ];
  mkdirSync(folder, { recursive: true });
  for (const [name, contents] of files) {
    writeFileSync(path.join(folder, `${name}.br`), brotliCompressSync(contents));
  }
}

/** The licences of the packages in the page, which ask to be passed on. */
function licensesOf(inputs: readonly string[]): string {
  const packages = new Set(inputs.flatMap((input) => /node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(input)?.[1] ?? []));
  return [...packages]
    .sort()
    .map((name) => {
      const [file = ''] = globSync('{LICENSE,LICENCE}*', { cwd: path.join(root, 'node_modules', name) });
      return `${name}\n\n${readFileSync(path.join(root, 'node_modules', name, file), 'utf8')}`;
    })
    .join('\n\n');
}
