// YAML in CodeMirror: to read, to edit, or as the difference to another text.
import { defaultKeymap, history, historyKeymap } from '@codemirror/commands';
import { yaml } from '@codemirror/lang-yaml';
import { foldGutter, syntaxHighlighting } from '@codemirror/language';
import { unifiedMergeView } from '@codemirror/merge';
import { searchKeymap } from '@codemirror/search';
import { EditorState } from '@codemirror/state';
import { EditorView, keymap, lineNumbers } from '@codemirror/view';
import { classHighlighter } from '@lezer/highlight';
import { useEffect, useRef } from 'preact/hooks';
import { nonce } from './nonce.js';

/** Shows text as it is at first. With onChange it can be edited; with original it shows what differs from that. */
export function Code({ label, text, original, onChange }) {
  const element = useRef();
  useEffect(() => {
    const extensions = [
      EditorView.cspNonce.of(nonce),
      EditorView.contentAttributes.of({ 'aria-label': label, tabindex: '0' }),
      EditorView.lineWrapping,
      EditorView.updateListener.of((update) => update.docChanged && onChange(update.state.doc.toString())),
      EditorState.readOnly.of(!onChange),
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
      history(),
      lineNumbers(),
      yaml(),
      syntaxHighlighting(classHighlighter),
      original === undefined
        ? foldGutter()
        : unifiedMergeView({ original, mergeControls: false, collapseUnchanged: { margin: 4 } }),
    ];
    const view = new EditorView({ doc: text, extensions, parent: element.current });
    return () => view.destroy();
  }, []);
  return <div class="code" ref={element} />;
}
