const listenersByPromise = new WeakMap<Promise<unknown>, Set<() => void>>();

/**
 * Like `promise.then(listener)`, but returns a function that removes the listener. Use it when short-lived objects wait for a long-lived
 * promise, which would otherwise keep all of them in memory. The promise must not reject.
 */
export function whenResolved(promise: Promise<unknown>, listener: () => void): () => void {
  const listeners = listenersByPromise.get(promise) ?? startListening(promise);
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

function startListening(promise: Promise<unknown>): Set<() => void> {
  const listeners = new Set<() => void>();
  listenersByPromise.set(promise, listeners);
  void promise.then(() => {
    listenersByPromise.delete(promise);
    for (const listener of listeners) {
      listener();
    }
  });
  return listeners;
}
