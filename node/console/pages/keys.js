// Keys that lead somewhere. They mean nothing while somebody types, or is asked a question.

import { useEffect } from './view.js';

const isBusy = (event) =>
  event.ctrlKey || event.metaKey || event.altKey || event.target.closest?.('input, textarea, select') || document.querySelector('dialog[open]');

/** Calls `press` with each key. Esc counts in fields, too. */
export function useKeys(press, key) {
  useEffect(() => {
    const pressed = (event) => {
      if (event.key === 'Escape' ? !document.querySelector('dialog[open]') : !isBusy(event)) press(event);
    };
    addEventListener('keydown', pressed);
    return () => removeEventListener('keydown', pressed);
  }, [key]);
}
