// The tab's part of a session. It opens nothing without the cookie, which scripts cannot read.
const channel = new BroadcastChannel('skein-session');
const stored = 'skein.session';
let onEnd = () => {};

/** True if `skein ui` serves the page, and no peer. */
export const isLocal = document.documentElement.dataset.host === 'local';

/** Returns the sealed part of the session, null if there is none. */
export const readSession = () => sessionStorage.getItem(stored);

/** Returns the namespace that the kubeconfig of `skein ui` names, or ''. */
export const readFirstNamespace = () => sessionStorage.getItem('skein.firstNamespace') ?? '';

channel.addEventListener('message', ({ data }) => {
  if (data.wanted && readSession()) channel.postMessage({ session: readSession() });
  if (data.ended) endSession('');
});

/** Takes the session of another tab. It waits for a moment only; one that comes later has the page loaded again. */
export function borrowSession() {
  return new Promise((resolve) => {
    let finish = resolve;
    const take = ({ data }) => {
      if (!data.session) return;
      channel.removeEventListener('message', take);
      if (readSession()) return;
      sessionStorage.setItem(stored, data.session);
      finish();
    };
    channel.addEventListener('message', take);
    channel.postMessage({ wanted: true });
    setTimeout(() => {
      finish = () => location.reload();
      resolve();
    }, 100);
  });
}

/** Makes a session of a token or code; without one, of the client certificate. */
export async function signIn(token = '') {
  const response = await fetch('api/session', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ token }),
  });
  const reply = await response.json();
  if (!response.ok) throw new Error(reply.message);
  sessionStorage.setItem(stored, reply.session);
  sessionStorage.setItem('skein.firstNamespace', reply.namespace);
}

/** Ends the sessions of all tabs, and their links. */
export async function signOut() {
  await fetch('api/session', { method: 'DELETE' });
  channel.postMessage({ ended: true });
  endSession('');
}

/** Forgets this tab's session, and tells the listener the reason for the user. */
export function endSession(reason) {
  sessionStorage.clear();
  onEnd(reason);
}

/** Sets the one function that is called when the session ends. */
export function onSessionEnd(listener) {
  onEnd = listener;
}
