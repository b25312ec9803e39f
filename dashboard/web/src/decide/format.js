// Numbers, times and names as people read them.

/** Returns "1 pod" or "1,200 pods". */
export const count = (n, noun) => `${n.toLocaleString('en')} ${noun}${n === 1 ? '' : 's'}`;

const round = (n) => Number(n.toPrecision(3)).toLocaleString('en', { maximumFractionDigits: 2 });

/** Returns cores as Kubernetes writes them: 250m, 1.5. */
export const formatCores = (cores) => (cores >= 1 || cores === 0 ? round(cores) : `${round(cores * 1000)}m`);

/** Returns bytes in binary units. */
export function formatBytes(bytes) {
  const power = Math.max(0, Math.min(4, Math.floor(Math.log2(bytes || 1) / 10)));
  return `${round(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

const factors = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
};

/** Returns the number that a quantity of Kubernetes stands for. */
export const parseQuantity = (text = '0') => parseFloat(text) * (factors[text.match(/[a-zA-Z]*$/)[0]] ?? 1);

/** Returns the time since a timestamp in its largest unit. */
export function formatAge(timestamp, now = Date.now()) {
  const seconds = Math.max(0, (now - Date.parse(timestamp)) / 1000);
  const [size, unit] = [
    [86400, 'd'],
    [3600, 'h'],
    [60, 'm'],
  ].find(([s]) => seconds >= 2 * s) ?? [1, 's'];
  return `${Math.floor(seconds / size)}${unit}`;
}

/** Returns the plural of a kind's name: NetworkPolicies. */
export function formatPlural({ name, resource }) {
  let same = 0;
  while (same < name.length && name[same].toLowerCase() === resource[same]) same++;
  return same < name.length - 1 ? resource : name.slice(0, same) + resource.slice(same);
}

/** Returns a LabelSelector, or a Service's map of labels, as the API's parameter; '' if it selects by nothing. */
export function formatSelector(selector) {
  if (!selector || typeof selector !== 'object') return '';
  const { matchLabels = {}, matchExpressions = [] } =
    selector.matchLabels || selector.matchExpressions ? selector : { matchLabels: selector };
  const formatExpression = ({ key, operator, values }) =>
    ({ Exists: key, DoesNotExist: `!${key}` })[operator] ?? `${key} ${operator.toLowerCase()} (${values.join(',')})`;
  return [
    ...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`),
    ...matchExpressions.map(formatExpression),
  ].join(',');
}

/** Returns a function that reports whether a text has all words of a search, in any case. */
export function matchWords(search) {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => words.every((word) => text.toLowerCase().includes(word));
}

/** Returns how a status reads: good, busy, bad or plain. */
export function judgeStatus(status) {
  if (/Err|BackOff|Fail|OOM|Evicted|NotReady|Unknown|Lost|Invalid|ExitCode|Signal|Exceeded|CannotRun|Dead/.test(status))
    return 'bad';
  if (/Pending|Creating|Init|Terminating|Disabled|Gated|Warning|Released|Suspended/.test(status)) return 'busy';
  return /^(Running|Ready|Active|Bound|Available)$/.test(status) ? 'good' : 'plain';
}

/** Removes the escape sequences of terminals from a line of a log. */
export const stripEscapes = (text) => text.replace(/\x1b\[[0-9;?]*[ -/]*[@-~]/g, '');
