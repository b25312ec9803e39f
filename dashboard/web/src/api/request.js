// Requests to the cluster's API, as the user of the session.
import { endSession, readSession } from './session.js';

/** A refusal by the server; code is the HTTP status. */
export class Refusal extends Error {
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** Reports whether an error means that something is not there, or not for this user. */
export const isAbsent = (error) => error.code === 403 || error.code === 404;

/** Returns a handler of a promise's errors that yields value for what isAbsent. */
export const ifAbsent = (value) => (error) => {
  if (!isAbsent(error)) throw error;
  return value;
};

/** Returns a query string with its "?", without empty values. An array repeats its key. */
export function formatQuery(query = {}) {
  const pairs = Object.entries(query).flatMap(([key, value]) => [value].flat().map((one) => [key, one]));
  const text = new URLSearchParams(pairs.filter(([, value]) => value || value === 0)).toString();
  return text && `?${text}`;
}

/** Returns a name as one segment of a path. Names come from links, which strangers may write. */
function formatSegment(name) {
  if (/[/%]|^\.\.?$/.test(name)) throw new Refusal(400, `"${name}" is not a valid object name`);
  return `/${encodeURIComponent(name)}`;
}

/** Returns the API path of a kind's objects in a namespace ('' for all), or of the one with a name. */
export function formatPath(kind, namespace, name) {
  const root = kind.group ? `/apis/${kind.group}/${kind.version}` : `/api/${kind.version}`;
  const scope = kind.namespaced && namespace ? `/namespaces${formatSegment(namespace)}` : '';
  return `${root}${scope}/${kind.resource}${name ? formatSegment(name) : ''}`;
}

/** Sends a request to a URL below /ui/api/ and returns the response; it throws a Refusal for an error. */
export async function send(url, { method = 'GET', query, body, type = 'application/json', accept, signal } = {}) {
  const headers = { 'X-Skein-Session': readSession() ?? '', Accept: accept ?? 'application/json, */*' };
  if (body) headers['Content-Type'] = type;
  const response = await fetch(`api/${url}${formatQuery(query)}`, {
    method,
    headers,
    signal,
    body: body && JSON.stringify(body),
  });
  if (response.ok) return response;
  if (response.status === 401) endSession('Your credential was rejected or your session has expired.');
  let message = (await response.text()).trim();
  try {
    const status = JSON.parse(message);
    message = status.message ?? status.error ?? message;
  } catch {
    // plain text
  }
  throw new Refusal(response.status, message || `status ${response.status}`);
}

/** Sends a request to a path of the API and returns the response. */
export const request = (path, options) => send(`cluster${path}`, options);

/** Sends a request to a path of the API and returns its JSON. */
export const requestJSON = async (path, options) => (await request(path, options)).json();

/** Reads objects as the peer's replica has them: that needs no quorum, and people look when there is none. */
export function read(path, { query = {}, ...options } = {}) {
  return requestJSON(path, { ...options, query: { resourceVersion: query.continue ? '' : '0', ...query } });
}

/** Patches an object. The format is merge, strategic-merge or json. */
export function patch(path, body, format = 'merge') {
  return requestJSON(path, { method: 'PATCH', body, type: `application/${format}-patch+json`, query: { fieldManager } });
}

/** The name under which the API records our changes. */
export const fieldManager = 'skein-dashboard';

/** Opens a WebSocket to a path of the API. */
export function openSocket(path, query, protocol) {
  const url = new URL(`api/cluster${path}${formatQuery(query)}`, location.href);
  url.protocol = url.protocol.replace('http', 'ws');
  return new WebSocket(url, [protocol, `session.skein.dev.${readSession()}`]);
}
