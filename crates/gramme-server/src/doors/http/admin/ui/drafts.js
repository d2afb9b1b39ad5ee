// Asks before something that a person has typed into an editor is dropped.

/** @param {ParentNode} host */
export const draftsIn = (host) => [...host.querySelectorAll('.editor.edited')];

/**
 * Returns whether the editors in `host` may go. If they may, nothing asks about them again.
 * @param {ParentNode} host
 */
export function mayDrop(host) {
  if (draftsIn(host).length > 0 && !window.confirm('Discard the changes that you have not saved?')) return false;
  giveUp(host);
  return true;
}

/** @param {ParentNode} host */
export const giveUp = (host) => draftsIn(host).forEach((editor) => editor.classList.remove('edited'));

document.addEventListener('input', ({ target }) => {
  /** @type {Element} */ (target).closest('.editor')?.classList.add('edited');
}, { capture: true });
window.addEventListener('beforeunload', (event) => {
  if (draftsIn(document).length > 0) event.preventDefault();
});
