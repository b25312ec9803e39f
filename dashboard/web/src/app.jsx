// The entry: signs the user in, then shows the shell.
import { render } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { readUser } from './api/cluster.js';
import { borrowSession, onSessionEnd, readSession, signIn } from './api/session.js';
import { Login } from './pages/login.jsx';
import { applyTheme } from './parts/theme.jsx';
import { Shell } from './shell.jsx';
import './styles/index.css';

/** Returns the user of this tab's session, of another tab's, or of the browser itself; else undefined. */
async function resumeSession() {
  if (!readSession()) await borrowSession();
  if (!readSession()) await signIn().catch(() => {}); // the form says how
  return readSession() ? readUser() : undefined;
}

function App() {
  const [{ user, reason, isKnown }, setState] = useState({});
  useEffect(() => {
    onSessionEnd((reason) => setState((before) => (before.isKnown && !before.user ? before : { isKnown: true, reason })));
    resumeSession().then(
      (user) => setState({ isKnown: true, user }),
      (error) => setState((before) => ({ isKnown: true, reason: before.reason ?? error.message })),
    );
  }, []);
  if (!isKnown) return <img class="splash" src="assets/logo.svg" alt="Skein is loading" />;
  return user ? <Shell user={user} /> : <Login reason={reason} onUser={(user) => setState({ isKnown: true, user })} />;
}

applyTheme();
render(<App />, document.getElementById('app'));
