// Writes texts of users into the document: always as text, and so that nothing in them is hidden.

import { made } from './write.js';

/** Control characters and signs that no reader sees, such as those that turn the direction of what follows. */
const UNSEEN = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\xad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/gu;

/** A key cannot have more characters. */
const MARKS_MAX = 1024;

/** Returns a new element with a class. */
export function styled(name, className, ...children) {
  const element = made(name, ...children);
  element.className = className;
  return element;
}

/**
 * Returns a text as a part of the document. Each unseen character stays where it is, marked by its number, and affects nothing
 * else. Browsers are slow with many marks, so in a long value only the first ones are marked.
 */
export function shown(text) {
  const all = document.createDocumentFragment();
  let [end, marks] = [0, 0];
  for (const { 0: character, index } of text.matchAll(UNSEEN)) {
    if (marks === MARKS_MAX) break;
    marks += 1;
    const sign = styled('span', 'unseen', character);
    sign.dataset.code = `U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}`;
    all.append(text.slice(end, index), sign);
    end = index + character.length;
  }
  all.append(text.slice(end));
  return all;
}

/** Returns an element for a short text of a user, such as a key. Its direction does not reach beyond it. */
export const named = (text) => styled('bdi', 'named', shown(text));
