// The note that says what has become of an action on the open key.

import { byId, write } from './write.js';

const [entry, live, note] = /** @type {HTMLElement[]} */ (['entry', 'entry-live', 'entry-note'].map(byId));

/**
 * Shows a note at the top of the key, or below the editor while that is open. An empty text removes it.
 * @param {string} text
 * @param {'neutral' | 'success' | 'failure'} kind
 */
export function say(text, kind = 'neutral') {
  const anchor = byId('merged')?.closest('#editing') ?? live;
  if (anchor.nextElementSibling !== note) anchor.after(note);
  note.dataset.kind = kind;
  note.role = kind === 'failure' ? 'alert' : 'status';
  write(note, text);
  if (kind !== 'neutral') note.scrollIntoView({ block: 'nearest' });
}

export const isFailure = () => note.dataset.kind === 'failure';

/**
 * Adds a button to the note.
 * @param {HTMLElement} button
 */
export const offer = (button) => note.append(' ', button);

// A note is about the last action, so the next one removes it.
entry.addEventListener('click', ({ target }) => {
  const button = /** @type {HTMLElement} */ (target).closest('button');
  if (button && !button.closest('#entry-note, .choice')) say('');
}, { capture: true });
