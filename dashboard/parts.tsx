import type { ComponentChildren } from 'preact';
import { useId, useState } from 'preact/hooks';
import type { Finding, NodeSummary } from '../src/proto/interface.ts';
import { routeTo } from './hooks.ts';
import { call, type ServerError } from './server.ts';
import { byName, numberText, sentence } from './texts.ts';

/** The clipboard only exists on pages with TLS and on this machine. @param what names the text for screen readers */
function CopyButton({ text, what }: { readonly text: string; readonly what: string }) {
  const [copied, setCopied] = useState<string>();
  const copy = () => {
    navigator.clipboard.writeText(text).then(
      () => setCopied(text),
      () => {},
    );
  };
  const label = copied === text ? 'Copied' : 'Copy';
  return navigator.clipboard === undefined ? null : (
    <button type="button" class="quiet" onClick={copy} aria-label={`${label}: ${what}`}>
      {label}
    </button>
  );
}

/** A command to run in a terminal, with a button that copies it. */
export function Command({ text }: { readonly text: string }) {
  return (
    <span class="command">
      <code>{text}</code>
      <CopyButton text={text} what={text} />
    </span>
  );
}

/** A file or another long text, with a button that copies it. */
export function CodeBlock({ title, text }: { readonly title: string; readonly text: string }) {
  return (
    <figure class="code" aria-label={title}>
      <figcaption>
        {title} <CopyButton text={text} what={title} />
      </figcaption>
      <pre>
        <code>{text}</code>
      </pre>
    </figure>
  );
}

/** A hint of the server. Hints end with the command that helps, if there is one. */
export function Hint({ text }: { readonly text: string }) {
  return (
    <>
      {text.split('\n').map((line) => (
        <HintLine key={line} text={line} />
      ))}
    </>
  );
}

function HintLine({ text }: { readonly text: string }) {
  const [, before = text, command] = /^(.*?)(\bquorate [a-z].*)$/s.exec(text) ?? [];
  return text === '' ? null : (
    <p class="hint">
      {before} {command !== undefined && <Command text={command.replace(/\.$/, '')} />}
    </p>
  );
}

const levelNames: Readonly<Record<string, string>> = {
  fine: 'fine',
  note: 'note',
  busy: 'busy',
  'at-risk': 'at risk',
  broken: 'problem',
};

/** A dot whose shape and colour say how bad something is. */
export function Level({ level }: { readonly level: string }) {
  return <i class={`level ${level}`} role="img" aria-label={levelNames[level] ?? level} />;
}

export function Notice({
  children,
  level = 'note',
}: {
  readonly children: ComponentChildren;
  readonly level?: string;
}) {
  return (
    <div class={`notice ${level}`} role={level === 'broken' ? 'alert' : 'status'}>
      {children}
    </div>
  );
}

/** Why something has not worked, and what to do. */
export function Failure({ error: { code, message, hint } }: { readonly error: ServerError }) {
  // SQL over HTTP has the hint at the end of the message.
  const text = message.endsWith(hint) ? message.slice(0, message.length - hint.length).trim() : message;
  return (
    <div class="notice broken" role="alert">
      {sentence(text)} <small>{code}</small>
      <Hint text={hint} />
    </div>
  );
}

/** The databases that a message is about, before its text. @param count how many, if not all are named */
export function Concerned({ databases, count }: Pick<Finding, 'databases' | 'count'>) {
  return databases.length === 0 ? null : (
    <strong>
      {databases.join(', ')}
      {count > databases.length && ` and ${numberText(count - databases.length)} more`}:{' '}
    </strong>
  );
}

/** A link to the dashboard of another node, which logs in there if both nodes are in the group of `systemdb`. */
export function NodeLink({ node: { nodeId, name, httpUrl, sharesUsers } }: { readonly node: NodeSummary }) {
  const open = async (event: MouseEvent) => {
    if (!sharesUsers) {
      return;
    }
    event.preventDefault();
    const code = await call('users/createLoginCode', {}, { node: nodeId }).then(
      (answer) => `#code=${answer.code}`,
      () => '',
    );
    location.href = new URL(code, httpUrl).href;
  };
  return /^https?:/.test(httpUrl) ? (
    <a href={httpUrl} onClick={open}>
      {name}
    </a>
  ) : (
    name
  );
}

/** Names the nodes that a screen leaves out. They can have the same users, as a replica of a whole server does. */
export function OtherNodes({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const others = byName(nodes).filter(({ reachable, sharesUsers }) => reachable !== false && !sharesUsers);
  return others.length === 0 ? null : (
    <p class="hint others">
      Not included:{' '}
      {others.map((node, index) => (
        <span key={node.nodeId}>
          {index > 0 && ', '}
          <NodeLink node={node} />
        </span>
      ))}
      . A node shows only those that are in a failover group of {usersDatabase} with it; open the dashboards of the
      others.
    </p>
  );
}

/** The database with the users, which cannot be queried. */
const usersDatabase = 'systemdb';

/** A link to the data of a database. */
export function DatabaseName({ name }: { readonly name: string }) {
  return name === usersDatabase ? (
    <span title="Users and their permissions">{name}</span>
  ) : (
    <a href={routeTo('data', name)}>{name}</a>
  );
}

/** Text at the top of a column; that of a column of numbers is on the right. */
export type Heading = string | { readonly number: string };

interface ListProps {
  /** An empty text for a column that needs none. */
  readonly heading: readonly Heading[];
  readonly isEmpty?: boolean;
  readonly isComparison?: boolean;
  readonly label?: string;
  readonly children: ComponentChildren;
}

/** A table. Narrow windows scroll it. */
export function List({ heading, isEmpty = false, isComparison = false, label, children }: ListProps) {
  return isEmpty ? (
    <p class="hint">None</p>
  ) : (
    <div class="scroll">
      <table class={isComparison ? 'list versions' : 'list'} aria-label={label}>
        <thead>
          <tr>
            {heading.map((one, index) =>
              one === '' ? (
                <td key={index} />
              ) : (
                <th key={index} scope="col" class={typeof one === 'string' ? '' : 'number'}>
                  {typeof one === 'string' ? one : one.number}
                </th>
              ),
            )}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

interface ChoiceProps {
  /** Whose address has the database. */
  readonly screen: string;
  readonly database: string;
  readonly databases: readonly string[];
}

export function DatabaseChoice({ screen, database, databases }: ChoiceProps) {
  return (
    <select
      aria-label="Database"
      value={database}
      onChange={(event) => {
        location.hash = routeTo(screen, event.currentTarget.value);
      }}
    >
      {[...new Set([database, ...databases])].map((name) => (
        <option key={name}>{name}</option>
      ))}
    </select>
  );
}

/** Names that a field suggests; others can be typed. */
const maxSuggestions = 200;

interface DatabaseInputProps {
  readonly name: string;
  readonly label: string;
  readonly placeholder?: string;
  readonly databases: readonly string[];
}

/** A field of a form for the name of a database. */
export function DatabaseInput({ name, label, placeholder, databases }: DatabaseInputProps) {
  const id = useId();
  return (
    <>
      <label>
        {label}
        <input name={name} list={id} placeholder={placeholder} required autocomplete="off" autocapitalize="none" />
      </label>
      <datalist id={id}>
        {databases.slice(0, maxSuggestions).map((database) => (
          <option key={database} value={database} />
        ))}
      </datalist>
    </>
  );
}

interface ConfirmedProps {
  readonly text: string;
  /** Of the first button; default: `text`. */
  readonly label?: string;
  /** What will happen. */
  readonly question: string;
  /** Does the same in a terminal. */
  readonly command?: string;
  readonly run: () => Promise<unknown>;
  /** Whether nothing is lost. */
  readonly isHarmless?: boolean;
  readonly onDone: () => void;
}

/** A button that does something when it is pressed a second time. */
export function ConfirmedButton({
  text,
  label = `${text} …`,
  question,
  command,
  run,
  isHarmless = false,
  onDone,
}: ConfirmedProps) {
  const [isAsking, setAsking] = useState(false);
  const [error, setError] = useState<ServerError>();
  const confirm = () => {
    setAsking(false);
    run().then(onDone, setError);
  };
  if (error !== undefined) {
    return <span class="error">{sentence(error.message)}</span>;
  }
  return isAsking ? (
    <span class="confirm">
      <small>{question}</small>
      <button type="button" class={`main ${isHarmless ? '' : 'danger'}`} onClick={confirm}>
        {text}
      </button>
      <button type="button" onClick={() => setAsking(false)}>
        Cancel
      </button>
      {command !== undefined && <Command text={command} />}
    </span>
  ) : (
    <button type="button" onClick={() => setAsking(true)}>
      {label}
    </button>
  );
}
