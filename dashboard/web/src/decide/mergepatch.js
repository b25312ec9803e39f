// JSON merge patches (RFC 7386): an edit says only what the user has changed.

const isMap = (value) => value !== null && typeof value === 'object' && !Array.isArray(value);
const isSame = (a, b) => JSON.stringify(a) === JSON.stringify(b);

/** Returns the patch that turns before into after. */
export function createPatch(before, after) {
  const entries = Object.keys({ ...before, ...after }).flatMap((key) => {
    if (!isMap(before[key]) || !isMap(after[key])) return isSame(before[key], after[key]) ? [] : [[key, after[key] ?? null]];
    const inner = createPatch(before[key], after[key]);
    return Object.keys(inner).length ? [[key, inner]] : [];
  });
  return Object.fromEntries(entries);
}

/** Returns the paths of the fields that a patch of before would overwrite, and that others have changed in now. */
export function findConflicts(patch, before, now) {
  return Object.keys(patch).flatMap((key) => {
    if (isMap(patch[key]) && isMap(before[key]) && isMap(now[key])) {
      return findConflicts(patch[key], before[key], now[key]).map((path) => `${key}.${path}`);
    }
    return isSame(before[key], now[key]) ? [] : [key];
  });
}
