// The small parts that all pages are made of.
import { useEffect, useState } from 'preact/hooks';
import { formatAge, judgeStatus } from '../decide/format.js';
import { Icon } from './icon.jsx';

/** A page with its heading, which is also the tab's title. */
export function Page({ title, above, beside, below, actions, children }) {
  useEffect(() => void (document.title = `${title} · Skein`), [title]);
  return (
    <>
      <div class="page-head">
        <div>
          {above && <p class="above">{above}</p>}
          <div class="title">
            <h1>{title}</h1>
            {beside}
          </div>
          {below && <p class="muted">{below}</p>}
        </div>
        <div class="actions">{actions}</div>
      </div>
      {children}
    </>
  );
}

/** A box with a heading. The content of one that is flush reaches its edges. */
export function Card({ title, actions, flush, children }) {
  return (
    <section class="card">
      {(title || actions) && (
        <div class="card-head">
          {title && <h2>{title}</h2>}
          <div class="actions">{actions}</div>
        </div>
      )}
      {flush ? children : <div class="card-body">{children}</div>}
    </section>
  );
}

/** A status in words, with the colour of its level. */
export const Status = ({ text, level = judgeStatus(text) }) => <span class={`status ${level}`}>{text}</span>;

/** A message that stands out. */
export function Notice({ level = 'plain', children }) {
  return (
    <div class={`notice ${level}`} role={level === 'bad' ? 'alert' : 'status'}>
      <Icon name={level} />
      <div>{children}</div>
    </div>
  );
}

/** An error, if there is one. */
export const Failure = ({ error }) => (error ? <Notice level="bad">{error.message}</Notice> : null);

/** Stands where something is being read. */
export const Loading = ({ children = 'Loading…' }) => (
  <p class="empty loading" role="status">
    {children}
  </p>
);

/** Stands where there is nothing. */
export const Empty = ({ children }) => <p class="empty">{children}</p>;

/** Shows a result of useLive: its value by the function that is the child, and its error. */
export function Loaded({ live: { value, error }, children }) {
  return (
    <>
      <Failure error={error} />
      {value !== undefined ? children(value) : !error && <Loading />}
    </>
  );
}

/** The time since a timestamp. */
export function Age({ of }) {
  return of ? (
    <time dateTime={of} title={new Date(of).toLocaleString()}>
      {formatAge(of)}
    </time>
  ) : (
    '–'
  );
}

/** A text in which commands stand between backticks. */
export const Prose = ({ text }) => text.split('`').map((part, i) => (i % 2 ? <code>{part}</code> : part));

/** Names with their values; what has none is left out. */
export function Facts({ facts }) {
  const known = Object.entries(facts).filter(([, value]) => (value || value === 0) && value.length !== 0);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A table that scrolls sideways where it does not fit, by keyboard too. */
export function Table({ label, heads, children }) {
  return (
    <div class="scroll" role="group" aria-label={label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {heads.map((head) => (
              <th scope="col">{head}</th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

/** A choice among options, which are strings or [value, text]. */
export function Select({ label, value, options, onChange }) {
  return (
    <select aria-label={label} title={label} value={value} onChange={(e) => onChange(e.target.value)}>
      {options
        .map((o) => (Array.isArray(o) ? o : [o, o]))
        .map(([v, text]) => (
          <option key={v} value={v}>
            {text}
          </option>
        ))}
    </select>
  );
}

/** A checkbox with its label. */
export function Check({ label, checked, onChange }) {
  return (
    <label class="check">
      <input type="checkbox" checked={checked} onChange={(e) => onChange(e.target.checked)} />
      {label}
    </label>
  );
}

/** A field that reports its text when the user pauses. */
export function SearchField({ label, value = '', onChange }) {
  const [text, setText] = useState(value);
  useEffect(() => setText(value), [value]);
  useEffect(() => {
    const timer = setTimeout(() => text !== value && onChange(text), 250);
    return () => clearTimeout(timer);
  }, [text]);
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={text}
      spellcheck={false}
      autocapitalize="off"
      onInput={(e) => setText(e.target.value)}
    />
  );
}

/** Shows the default export of a module that is loaded when it is first needed. */
export function Lazy({ load, ...props }) {
  const [{ Part, error }, setState] = useState({});
  useEffect(() => {
    const failure = { message: 'This part of the page failed to load. If the peer was upgraded, reload the page.' };
    load().then(
      (module) => setState({ Part: module.default }),
      () => setState({ error: failure }),
    );
  }, []);
  if (error) return <Failure error={error} />;
  return Part ? <Part {...props} /> : <Loading />;
}

/** Returns run(work), which calls work, with whether that is under way and the error that it ended with. */
export function useTask() {
  const [state, setState] = useState({});
  const run = async (work) => {
    setState({ busy: true });
    await (async () => work())().then(
      () => setState({}),
      (error) => setState({ error }),
    );
  };
  return { ...state, run };
}
