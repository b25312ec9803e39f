// The form by which a user signs in.
import { readUser } from '../api/cluster.js';
import { isLocal, signIn } from '../api/session.js';
import { Failure, useTask } from '../parts/basics.jsx';

/** Asks for a token, or for the code of `skein ui`. reason says why the last session ended. */
export function Login({ reason, onUser }) {
  const task = useTask();
  const enter = (token) =>
    task.run(async () => {
      await signIn(token);
      onUser(
        await readUser().catch((error) =>
          Promise.reject(error.code === 401 ? new Error('The cluster does not accept this credential.') : error),
        ),
      );
    });
  const submit = (event) => {
    event.preventDefault();
    enter(event.target.elements.token.value.trim());
  };
  return (
    <main class="login">
      <form class="card" onSubmit={submit}>
        <img src="assets/logo.svg" alt="" />
        <h1>Sign in to Skein</h1>
        <Failure error={task.error ?? (reason && { message: reason })} />
        <label>
          {isLocal ? 'Code' : 'Token'}
          <input name="token" type="password" autocomplete="off" required autofocus aria-describedby="how" />
        </label>
        <p id="how" class="muted">
          {isLocal ? (
            <>
              Enter the latest code printed by <code>skein ui</code>.
            </>
          ) : (
            <>
              Enter a service account token from <code>skein kubectl create token NAME</code>, or an ID token from your identity
              provider.
            </>
          )}
        </p>
        <button class="button primary" disabled={task.busy}>
          Sign in
        </button>
        {!isLocal && (
          <>
            <button type="button" class="button" onClick={() => enter('')}>
              Use this browser’s client certificate
            </button>
            <p class="muted">
              If you have a kubeconfig, run <code>skein ui</code> to sign in.
            </p>
          </>
        )}
      </form>
      <a href="assets/licenses.txt">Licenses</a>
    </main>
  );
}
