// The part of the page's address after #, which says what the page shows: `#data/carts/ann?prefix=a&conflicts=1`.
// This file does not touch the document.
//
// Keys are bytes. The page handles them as they stand in an address, where each byte other than a letter, a digit or one of
// a few signs is `%` and two digits.

const plainly = (byte) => (/[\w.~-]/.test(String.fromCharCode(byte)) && byte < 128
  ? String.fromCharCode(byte)
  : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`);

const coded = (bytes) => Array.from(bytes, plainly).join('');

/** Returns a text as it stands in an address. */
export const code = (text) => coded(new TextEncoder().encode(text));

/** Returns the bytes that stand in base64. */
export const unpacked = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/** Returns bytes as a text that has one character for each. */
export function lettersOf(bytes) {
  const letters = [];
  // A function takes only so many arguments.
  for (let at = 0; at < bytes.length; at += 8192) letters.push(String.fromCharCode(...bytes.subarray(at, at + 8192)));
  return letters.join('');
}

/** Returns bytes in base64. */
export const packed = (bytes) => btoa(lettersOf(bytes));

/** Returns the key that a line of a list names, as it stands in an address. */
export const keyOf = (line) => (line.key === undefined ? coded(unpacked(line.key_base64)) : code(line.key));

const bytesOf = (codes) => Uint8Array.from([...codes.matchAll(/%([0-9a-f]{2})|[^]/giu)].flatMap(([character, digits]) => (
  digits ? [parseInt(digits, 16)] : [...new TextEncoder().encode(character)])));

/** Returns percent-encoded bytes in the one form that the page uses. */
export const recoded = (codes) => coded(bytesOf(codes));

/** Returns a key as a text for a person. Bytes that are no text stand as `\xff`. */
export function name(key) {
  const bytes = bytesOf(key);
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return Array.from(bytes, (byte) => (byte >= 32 && byte < 127
      ? String.fromCharCode(byte)
      : `\\x${byte.toString(16).padStart(2, '0')}`)).join('');
  }
}

const decoded = (text) => name(text.replaceAll('+', '%20'));

/** Whether a bucket can have this name. Others must not come into the path of a request, which they could change. */
export const isBucket = (text) => /^(?!\.)[\w.-]{1,64}$/.test(text);

/** Reads what comes after #. Returns `null` if the page is to show the cluster. */
export function read(fragment) {
  const [, path, query = ''] = /^#?([^?]*)\??(.*)$/s.exec(fragment);
  const [view, bucket = '', ...key] = path.split('/');
  if (view !== 'data') return null;
  const given = new Map(query.split('&').map((pair) => pair.split('=')));
  return {
    bucket: decoded(bucket),
    // Some programs undo the code of an address that is shared, so the page writes it anew.
    key: recoded(key.join('/')),
    prefix: decoded(given.get('prefix') || ''),
    conflicts: given.get('conflicts') === '1',
    after: recoded(given.get('after') || ''),
  };
}

/** Returns the address of a place, for a link. */
export function link({ bucket, key = '', prefix = '', conflicts = false, after = '' }) {
  const query = [prefix && `prefix=${code(prefix)}`, conflicts && 'conflicts=1', after && `after=${after}`].filter(Boolean);
  const path = ['data', bucket && code(bucket), key].filter(Boolean).join('/');
  return `#${path}${query.length > 0 ? `?${query.join('&')}` : ''}`;
}
