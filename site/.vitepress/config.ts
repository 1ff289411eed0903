import { cpSync, globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { defineConfig, type MarkdownOptions } from 'vitepress';
import { githubAnchor } from '../github-anchor.ts';

const repository = fileURLToPath(new URL('../..', import.meta.url));

/** README.md is the page of its folder. */
const toIndex = (text: string) => text.replaceAll('README.md', 'index.md');

/** The tables of docs/README.md: a heading for each group, and a link to each page. */
function readSidebar() {
  const index = toIndex(readFileSync(path.join(repository, 'docs/README.md'), 'utf8'));
  const [, ...groups] = index.split(/^## /m);
  return groups.map((group) => ({
    text: group.slice(0, group.indexOf('\n')),
    items: [...group.matchAll(/^\| \[(.*?)\]\((.*?)\.md\)/gm)].map(([, text = '', page = '']) => ({
      text,
      link: path.posix.join('/docs', page),
    })),
  }));
}

const sidebar = readSidebar().filter(({ items }) => items.length > 0);
const internals = globSync('docs/internals/*.md', { cwd: repository }).map((page) => `/${page.replace('.md', '')}`);
const searched = new Set([
  '/index',
  '/docs/index',
  ...internals,
  ...sidebar.flatMap(({ items }) => items.map(({ link }) => link)),
]);

/** Files that pages link to and that are no pages, such as `deploy/haproxy/haproxy.cfg`. */
const linkedFiles = new Set<string>();

const followLinks: MarkdownOptions['config'] = (md) => {
  md.core.ruler.push('repository-links', ({ tokens, env }) => {
    const links = tokens.flatMap(({ children }) => children ?? []).filter(({ type }) => type === 'link_open');
    for (const link of links) {
      const target = link.attrGet('href') ?? '';
      if (/^(\w+:|#)/.test(target)) {
        continue;
      }
      if (/\.md(#|$)/.test(target)) {
        link.attrSet('href', toIndex(target));
      } else {
        // The router would look for a page.
        link.attrSet('target', '_self');
        linkedFiles.add(path.join(path.dirname(env.relativePath), target));
      }
    }
  });
};

export default defineConfig({
  title: 'Quorate',
  description: 'SQLite with replicas and automatic failover for Node.js',
  srcDir: '..',
  outDir: 'dist',
  cacheDir: 'node_modules/.cache',
  rewrites: toIndex,
  // Diagrams follow the colours of the system, and so must the page.
  appearance: 'force-auto',
  // The default includes browsers for which this esbuild cannot translate destructuring.
  vite: { build: { target: 'es2022' } },
  markdown: { anchor: { slugify: githubAnchor }, config: followLinks, languageAlias: { cjs: 'js' } },
  themeConfig: {
    nav: [{ text: 'Choose a setup', link: '/docs/' }],
    sidebar,
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        _render: (source, env, md) =>
          searched.has(`/${env.relativePath.replace('.md', '')}`) ? md.render(source, env) : '',
      },
    },
  },
  buildEnd({ outDir }) {
    for (const file of linkedFiles) {
      cpSync(path.join(repository, file), path.join(outDir, file));
    }
  },
});
