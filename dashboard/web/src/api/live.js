// Keeps what is on the screen up to date, at a cost that does not grow with the cluster.
import { useEffect, useState } from 'preact/hooks';
import { request } from './request.js';

const changes = new EventTarget();

/** Has all that is shown read again: the user has changed something. */
export const refreshAll = () => changes.dispatchEvent(new Event('change'));

/** Waits for ms milliseconds, or until the signal. */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const finish = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', finish);
      resolve();
    };
    const timer = setTimeout(finish, signal.aborted ? 0 : ms);
    signal.addEventListener('abort', finish);
  });
}

/** Watches until the first event, and no longer than ages in a table may stand still. */
async function waitForChange({ path, query }, signal) {
  try {
    const response = await request(path, {
      query: { ...query, watch: 'true', timeoutSeconds: 15 },
      accept: 'application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1, application/json',
      signal,
    });
    await response.body.getReader().read();
  } catch {
    await sleep(5000, signal); // the user may not watch
  }
}

/** Waits until a value is to be read again. What took long is read seldom. */
async function waitForTurn({ watch, every, took }, signal) {
  const wait = new AbortController();
  const end = () => wait.abort();
  signal.addEventListener('abort', end, { signal: wait.signal });
  changes.addEventListener('change', end, { signal: wait.signal });
  await sleep(Math.min(120_000, watch ? Math.max(500, 4 * took) : Math.max(every, 10 * took)), wait.signal);
  if (watch && !wait.signal.aborted) await waitForChange(watch, wait.signal);
  end();
}

/** Returns whether the tab can be seen. */
export function useVisible() {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const update = () => setVisible(!document.hidden);
    document.addEventListener('visibilitychange', update);
    return () => document.removeEventListener('visibilitychange', update);
  }, []);
  return visible;
}

/**
 * Returns {value, error} of load(signal), which is called again every so many milliseconds while
 * the tab can be seen. If the value has watch: {path, query}, it is called when that watch has an
 * event instead. A new key, which is any JSON, forgets the value; an error does not.
 */
export function useLive(load, key, every = 5000) {
  const id = JSON.stringify(key);
  const visible = useVisible();
  const [state, setState] = useState({});
  useEffect(() => {
    const life = new AbortController();
    const { signal } = life;
    (async () => {
      while (visible && !signal.aborted) {
        const start = performance.now();
        const result = await (async () => ({ value: await load(signal), error: null }))().catch((error) => ({ error }));
        if (signal.aborted) return;
        setState((before) => ({ ...(before.id === id && before), ...result, id }));
        const took = result.error ? 0 : performance.now() - start;
        await waitForTurn({ watch: result.value?.watch, every: result.error ? Math.min(every, 5000) : every, took }, signal);
      }
    })();
    return () => life.abort();
  }, [id, visible]);
  return state.id === id ? state : {};
}

/** Calls work for each item, no more than so many at a time, and returns the results in order. */
export async function mapBounded(items, atOnce, work) {
  const results = [];
  let next = 0;
  const run = async () => {
    for (let i = next++; i < items.length; i = next++) results[i] = await work(items[i]);
  };
  await Promise.all(Array.from({ length: atOnce }, run));
  return results;
}
