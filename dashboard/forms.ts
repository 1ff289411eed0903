import { useState } from 'preact/hooks';
import type { ServerError } from './server.ts';

/** Runs an action when a form is submitted, and keeps why it has failed. */
export function useForm(action: (fields: FormData) => Promise<void>) {
  const [error, setError] = useState<ServerError>();
  const [isBusy, setBusy] = useState(false);
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget as HTMLFormElement);
    setError(undefined);
    setBusy(true);
    await action(fields).catch(setError);
    setBusy(false);
  };
  return { submit, error, isBusy };
}

/** The text of a field, without spaces around it. */
export function fieldText(fields: FormData, name: string): string {
  return String(fields.get(name) ?? '').trim();
}

/** As the `ref` of a field, gives it the focus when it appears. Browsers follow `autofocus` only once in a page. */
export function takeFocus(field: HTMLElement | null): void {
  field?.focus();
}
