// Dialogs, and short messages on what was done.
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { refreshAll } from '../api/live.js';
import { Failure, useTask } from './basics.jsx';
import { Icon } from './icon.jsx';

/** A modal dialog. The browser keeps the focus in it, closes it at Escape and gives the focus back. */
export function Dialog({ label, class: name, onClose, children }) {
  const dialog = useRef();
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    return () => element.close();
  }, []);
  return (
    <dialog
      ref={dialog}
      class={name}
      aria-label={label}
      onClose={onClose}
      onMouseDown={(e) => e.target === dialog.current && onClose()}
    >
      {children}
    </dialog>
  );
}

/** A button that asks before it acts. act gets the fields of the form in children, and returns what was done, in words. */
export function Action({ label, icon, title, danger, act, children }) {
  const [open, setOpen] = useState(false);
  const task = useTask();
  const submit = (event) => {
    event.preventDefault();
    task.run(async () => {
      announce(await act(Object.fromEntries(new FormData(event.target))));
      setOpen(false);
    });
  };
  return (
    <>
      <button class={`button ${danger ? 'danger' : ''}`} onClick={() => (task.run(() => {}), setOpen(true))}>
        {icon && <Icon name={icon} />}
        {label}
      </button>
      {open && (
        <Dialog label={title} onClose={() => setOpen(false)}>
          <form onSubmit={submit}>
            <h2>{title}</h2>
            {children}
            <Failure error={task.error} />
            <div class="actions">
              <button type="button" class="button" onClick={() => setOpen(false)}>
                Cancel
              </button>
              <button class={`button primary ${danger ? 'danger' : ''}`} disabled={task.busy}>
                {label}
              </button>
            </div>
          </form>
        </Dialog>
      )}
    </>
  );
}

/** Tells the user what was changed, and has the screen read again. */
export function announce(text) {
  dispatchEvent(new CustomEvent('announce', { detail: text }));
  refreshAll();
}

/** Shows what was announced last, for some seconds. */
export function Toasts() {
  const [text, setText] = useState('');
  useEffect(() => {
    let timer;
    const show = ({ detail }) => {
      setText(detail);
      clearTimeout(timer);
      timer = setTimeout(() => setText(''), 5000);
    };
    addEventListener('announce', show);
    return () => removeEventListener('announce', show);
  }, []);
  return (
    <div class="toasts" role="status">
      {text && (
        <p>
          <Icon name="good" />
          {text}
        </p>
      )}
    </div>
  );
}
