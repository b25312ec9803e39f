// Light and dark: as the system says, until the user chooses.
import { useEffect, useState } from 'preact/hooks';
import { Icon } from './icon.jsx';

const system = matchMedia('(prefers-color-scheme: dark)');
const readTheme = () => localStorage.getItem('skein.theme') ?? (system.matches ? 'dark' : 'light');

/** Gives the document its theme, and tells those who draw by themselves. */
export function applyTheme() {
  document.documentElement.dataset.theme = readTheme();
  dispatchEvent(new Event('themechange'));
}
system.addEventListener('change', applyTheme);

/** Returns the present theme: light or dark. */
export function useTheme() {
  const [theme, setTheme] = useState(readTheme);
  useEffect(() => {
    const update = () => setTheme(readTheme());
    addEventListener('themechange', update);
    return () => removeEventListener('themechange', update);
  }, []);
  return theme;
}

/** Switches to the other theme. */
export function ThemeButton() {
  const other = useTheme() === 'dark' ? 'light' : 'dark';
  const choose = () => {
    localStorage.setItem('skein.theme', other);
    applyTheme();
  };
  return (
    <button class="button quiet square" aria-label={`Use the ${other} theme`} title={`Use the ${other} theme`} onClick={choose}>
      <Icon name={other} />
    </button>
  );
}
