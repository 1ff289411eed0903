import type { ImportOptions } from '../src/formats/interface.ts';

interface OptionsProps {
  readonly options: ImportOptions;
  /** Whether the options unfold, because the file could not be read. */
  readonly isOpen: boolean;
  readonly onChange: (changed: ImportOptions) => void;
}

const encodings = [
  'utf-8',
  'windows-1252',
  'macintosh',
  'windows-1250',
  'windows-1251',
  'utf-16le',
  'shift_jis',
  'gbk',
];

/** What a user can say about a file where it is not detected. */
export function ReadingOptions({ options, isOpen, onChange }: OptionsProps) {
  return (
    <details class="reading" ref={(details) => void (details !== null && isOpen && details.setAttribute('open', ''))}>
      <summary>Format options</summary>
      <div>
        <TextOption
          label="Encoding"
          text={options.encoding}
          choices={encodings}
          onChange={(encoding) => onChange({ encoding })}
        />
        <TextOption
          label="Separator"
          text={options.separator}
          choices={[',', ';', 'tab', '|']}
          onChange={(separator) => onChange({ separator })}
        />
        <label>
          Lines to skip
          <input
            type="number"
            min={0}
            defaultValue={options.skip}
            onChange={({ currentTarget: { value } }) => onChange({ skip: value === '' ? undefined : Number(value) })}
          />
        </label>
      </div>
      <label class="check">
        <input
          type="checkbox"
          checked={options.hasDecimalComma === true}
          onChange={(event) => onChange({ hasDecimalComma: event.currentTarget.checked })}
        />
        Decimal comma, as in 1.234,5
      </label>
      <label class="check">
        <input
          type="checkbox"
          checked={options.values === 'text'}
          onChange={(event) => onChange({ values: event.currentTarget.checked ? 'text' : 'typed' })}
        />
        Keep text unchanged: an empty field is an empty string, not NULL
      </label>
      <label class="check">
        <input
          type="checkbox"
          checked={options.isLenient === true}
          onChange={(event) => onChange({ isLenient: event.currentTarget.checked })}
        />
        Lenient: store numbers that change and dates that SQLite cannot read
      </label>
    </details>
  );
}

interface TextOptionProps {
  readonly label: string;
  readonly text: string | undefined;
  readonly choices: readonly string[];
  readonly onChange: (text: string | undefined) => void;
}

function TextOption({ label, text, choices, onChange }: TextOptionProps) {
  const listId = `import-${label}`;
  return (
    <label>
      {label}
      <input
        list={listId}
        defaultValue={text}
        placeholder="automatic"
        onChange={(event) => onChange(event.currentTarget.value || undefined)}
      />
      <datalist id={listId}>
        {choices.map((choice) => (
          <option key={choice} value={choice} />
        ))}
      </datalist>
    </label>
  );
}
