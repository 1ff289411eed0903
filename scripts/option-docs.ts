import {
  backupOptions,
  bucketOptions,
  clusterOptions,
  coordinatorOptions,
  databaseLimitOptions,
  delayOptions,
  followingOptions,
  formatOptionValue,
  hranaOptions,
  type NamedOption,
  namedOptions,
  nodeLimitOptions,
  nodeOptions,
  type OptionDeclarations,
  placeholderOf,
  rangeOf,
  replicationLimitOptions,
  replicationOptions,
  securityOptions,
  syncOptions,
  tlsOptions,
  tracingOptions,
  wholeServerOptions,
} from '../src/config/interface.ts';

const introduction = `# Options

Set an option with a flag, an environment variable or a config file. Flags override variables, variables override the config
file. A config file (\`--config FILE\`) is a JSON object whose names are the flags without the dashes:

\`\`\`json
{ "port": 3322, "query-timeout": "30s", "admin-password-file": "/run/secrets/quorate" }
\`\`\`

| type | how to write it |
|---|---|
| duration | with a unit: \`500ms\`, \`30s\`, \`10m\`, \`1h30m\`, \`7d\`, \`2w\`. \`6M\` is refused: write \`6m\` for minutes, or \`180d\` for months |
| bytes | a number, or with a unit: \`512KiB\`, \`16MiB\`, \`1GiB\`; \`16MB\` is 16,000,000 bytes |
| boolean | \`--x\`, \`--x=true\`, \`--x=false\` or \`--no-x\` |
| fraction | a number from 0 to 1 |
| path | relative to the current directory; \`~/\` at the beginning is your home directory |
| secret | \`--x\`, or \`--x-file\` with a file whose first line is the value. Other users of the machine can see flags; use the file or the variable. |

A request that exceeds a limit is refused with an error that names the limit.
`;

const groups: readonly { readonly title: string; readonly text: string; readonly options: OptionDeclarations }[] = [
  { title: 'Node', text: 'Options of `quorate server`.', options: nodeOptions },
  {
    title: 'Replication',
    text: 'Options of `quorate server`, to follow all databases of another server, and of `quorate database create` and `update`, to follow one database.',
    options: replicationOptions,
  },
  {
    title: 'Replication of a whole server',
    text: 'Options of `quorate server` ([topologies](topologies.md)).',
    options: wholeServerOptions,
  },
  {
    title: 'Replication of one database',
    text: 'Options of `quorate database create` and `update`.',
    options: delayOptions,
  },
  {
    title: 'Acknowledgements',
    text: 'Options of `quorate database create` and `update` ([acknowledgements](acknowledgements.md)).',
    options: syncOptions,
  },
  {
    title: 'Replication groups',
    text: 'Options of `quorate server` ([failover](failover.md)).',
    options: clusterOptions,
  },
  {
    title: 'Backups',
    text: 'Options of `quorate server` ([backups](backups.md)).',
    options: backupOptions,
  },
  {
    title: 'Users, tokens and the audit log',
    text: 'Options of `quorate server` ([security](security.md)).',
    options: securityOptions,
  },
  {
    title: 'TLS',
    text: 'Options of `quorate server` ([security](security.md)).',
    options: tlsOptions,
  },
  {
    title: 'Coordinator',
    text: 'Options of `quorate server` ([coordinators](coordinators.md)).',
    options: coordinatorOptions,
  },
  {
    title: 'Bucket as coordinator',
    text: 'Options of `quorate server` ([one or two nodes and a bucket](bucket.md)).',
    options: bucketOptions,
  },
  {
    title: 'Tracing',
    text: 'Options of `quorate server` ([operations](operations.md)).',
    options: tracingOptions,
  },
  {
    title: 'Limits of a database',
    text: 'Options of `quorate server`. They apply to each database.',
    options: databaseLimitOptions,
  },
  {
    title: 'Limits of a node',
    text: 'Options of `quorate server`. They apply to the whole node.',
    options: nodeLimitOptions,
  },
  {
    title: 'Limits of Hrana',
    text: 'Options of `quorate server` for clients over HTTP and WebSocket.',
    options: hranaOptions,
  },
  {
    title: 'Limits of replication',
    text: 'Options of `quorate server`. They apply to each upstream and each replica.',
    options: replicationLimitOptions,
  },
];

function limitsOf(option: NamedOption): string {
  const { min, max } = rangeOf(option.declaration);
  const lowest = min > 0 ? [`from ${formatOptionValue(option, min)}`] : [];
  const highest = max < Number.MAX_SAFE_INTEGER ? [`to ${formatOptionValue(option, max)}`] : [];
  return [...lowest, ...highest].join(' ');
}

function typeOf(option: NamedOption): string {
  const { type } = option.declaration;
  if (type === 'choice') {
    return placeholderOf(option).replaceAll('|', ', ');
  }
  return 'secret' in option.declaration ? 'secret' : type;
}

function rowOf(option: NamedOption): string {
  const { default: fallback } = option.declaration as { default?: string | number | boolean };
  const shownDefault = fallback === undefined ? '' : `\`${formatOptionValue(option, fallback)}\``;
  const aliases = (option.declaration.aliases ?? []).map((alias) => `\`--${alias}\``);
  const older = aliases.length === 0 ? '' : ` Older name: ${aliases.join(', ')}.`;
  const { preferredFlag } = option.declaration;
  const preferred = preferredFlag === undefined ? '' : ` On the command line also \`--${preferredFlag}\`.`;
  const kind = [typeOf(option), limitsOf(option)].filter((text) => text !== '').join(', ');
  const variables = [option.env, ...(option.declaration.variables ?? [])].map((name) => `\`${name}\``).join(', ');
  return `| \`--${option.flag}\` | ${variables} | ${kind} | ${shownDefault} | ${option.declaration.help}${preferred}${older} |`;
}

/** Limits that a program passes to `connect`. */
function clientSection(): string {
  const rows = namedOptions(followingOptions).map((option) => {
    const kind = [option.declaration.type, limitsOf(option)].filter((text) => text !== '').join(', ');
    const fallback = formatOptionValue(option, option.declaration.default as number);
    return `| \`${option.key}\` | ${kind} | \`${fallback}\` | ${option.declaration.help} |`;
  });
  return [
    '## Limits of the following client',
    '',
    'Fields of `limits` in the options of `connect` ([following-client](following-client.md)). Durations are numbers of milliseconds.',
    '',
    '| name | type | default | meaning |',
    '|---|---|---|---|',
    ...rows,
    '',
  ].join('\n');
}

/** The text of docs/options.md. */
export function renderOptionDocs(): string {
  const sections = groups.map(({ title, text, options }) =>
    [
      `## ${title}`,
      '',
      text,
      '',
      '| flag | variable | type | default | meaning |',
      '|---|---|---|---|---|',
      ...namedOptions(options).map(rowOf),
      '',
    ].join('\n'),
  );
  return [
    introduction,
    ...sections,
    clientSection(),
    'This page is generated from `src/config` by `npm run docs`.',
    '',
  ].join('\n');
}
