// The inputs, buttons and forms from which the data view's forms are built.

import { mayDrop } from './drafts.js';
import { styled } from './plain.js';

/**
 * @param {Partial<HTMLInputElement>} properties
 * @returns {HTMLInputElement}
 */
export const input = (properties) => Object.assign(document.createElement('input'), { autocomplete: 'off', spellcheck: false }, properties);

/**
 * @param {{ id?: string, rows?: number, value?: string }} properties
 * @returns {HTMLTextAreaElement}
 */
export const area = (properties) => Object.assign(document.createElement('textarea'), { rows: 1, spellcheck: false }, properties);

/**
 * @param {string} title
 * @param {HTMLElement} control
 * @returns {HTMLLabelElement}
 */
export const labelled = (title, control) => styled('label', control instanceof HTMLTextAreaElement ? 'field wide' : 'field', title, control);

/**
 * @param {string} text
 * @param {() => unknown} act
 * @returns {HTMLButtonElement}
 */
export function button(text, act, className = 'second') {
  const element = Object.assign(styled('button', className, text), { type: 'button' });
  element.addEventListener('click', act);
  return element;
}

/**
 * Returns a form that ends with a submit button, any other buttons, and Cancel. It removes itself if `submit` returns true.
 * @param {string} title
 * @param {HTMLElement[]} children
 * @param {string} verb The text of the submit button.
 * @param {() => Promise<boolean>} submit
 * @param {HTMLElement[]} others
 * @returns {HTMLFormElement}
 */
export function form(title, children, verb, submit, ...others) {
  const send = styled('button', '', verb);
  const element = styled('form', 'panel editor', styled('h3', '', title), ...children);
  element.append(styled('p', 'row', send, ...others, button('Cancel', () => element.remove())));
  element.addEventListener('submit', async (/** @type {Event} */ event) => {
    event.preventDefault();
    send.disabled = true;
    try {
      if (await submit()) element.remove();
    } finally {
      send.disabled = false;
    }
  });
  return element;
}

/**
 * Shows a form in `host`, and puts the focus on its first input.
 * @param {HTMLElement} host
 * @param {HTMLFormElement} shown
 */
export function present(host, shown) {
  if (!mayDrop(host)) return;
  host.replaceChildren(shown);
  /** @type {HTMLElement | null} */ (shown.querySelector('input, textarea'))?.focus();
}
