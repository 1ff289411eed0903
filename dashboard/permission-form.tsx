import { useState } from 'preact/hooks';
import type { DatabasePermission } from '../src/proto/interface.ts';
import { fieldText, useForm } from './forms.ts';
import { DatabaseInput, Failure, Notice } from './parts.tsx';

const permissions = ['read', 'write', 'admin', 'replication'] as const;

/** Whether a permission names a database that this node lacks. @param databases all of them; undefined while they are unknown */
export function isMissing(database: string, databases: readonly string[] | undefined): boolean {
  return database !== '*' && databases?.includes(database) === false;
}

/** The two fields that say what is allowed. */
export function PermissionFields({ databases = [] }: { readonly databases: readonly string[] | undefined }) {
  return (
    <>
      <label>
        Permission
        <select name="permission">
          {permissions.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <DatabaseInput name="database" label="Database" placeholder="name, or * for all" databases={databases} />
    </>
  );
}

/**
 * A form with `PermissionFields`. A database that does not exist is usually a typing mistake, but it can be one that is created later: the
 * form warns, and continues when it is submitted again. `anyway` is for the end of the text of its button.
 */
export function usePermissionForm(
  databases: readonly string[] | undefined,
  action: (permission: DatabasePermission, fields: FormData) => Promise<void>,
) {
  const [doubted, setDoubted] = useState<string>();
  const { submit, error, isBusy } = useForm(async (fields) => {
    const database = fieldText(fields, 'database');
    if (isMissing(database, databases) && database !== doubted) {
      return setDoubted(database);
    }
    await action({ permission: fieldText(fields, 'permission'), database }, fields);
    setDoubted(undefined);
  });
  const messages = (
    <>
      {doubted !== undefined && (
        <Notice level="at-risk">
          This server has no database {doubted}. Correct the name, or continue if it will be created later.
        </Notice>
      )}
      {error !== undefined && <Failure error={error} />}
    </>
  );
  return { submit, isBusy, messages, anyway: doubted === undefined ? '' : ' anyway' };
}
