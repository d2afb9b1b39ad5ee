// Decides how a value can be shown, and turns it into texts and rows. This file does not touch the document.

import { packed } from './address.js';
import { container, parts } from './json.js';
import { bytesOf } from './store.js';

// Larger texts are shown as they are, since reading them as JSON would hold up the page.
const JSON_MAX = 1 << 21;

/** How pictures begin, as text of one character a byte. */
const PICTURES = [
  [/^\x89PNG\r\n/, 'image/png'],
  [/^\xff\xd8\xff/, 'image/jpeg'],
  [/^GIF8[79]a/, 'image/gif'],
  [/^RIFF[^]{4}WEBP/, 'image/webp'],
  [/^[^]{4}ftypavif/, 'image/avif'],
  [/^BM[^]{4}\0{4}/, 'image/bmp'],
];

/** Returns the type of a picture, or an empty text if the value is none. */
function pictureType(version) {
  if (version.text !== undefined) {
    const isSvg = /^image\/svg\+xml\b/i.test(version.content_type) || /^\s*<svg[\s>]/i.test(version.text);
    return isSvg ? 'image/svg+xml' : '';
  }
  const begin = atob(version.base64.slice(0, 32));
  const known = PICTURES.find(([pattern]) => pattern.test(begin));
  return known ? known[1] : '';
}

/** Returns a picture as an address that holds all of it. Browsers run no script in it, and load nothing for it. */
export const picture = (version) => `data:${pictureType(version)};base64,${packed(bytesOf(version))}`;

/** Returns a text from JSON as it is, and everything else as JSON. */
export const plain = (value) => (value.startsWith('"') ? JSON.parse(value) : value);

const isStream = (all) => all.length > 0 && all.every(({ value }) => /^\["\d+-\d+",\[/.test(value));

/** Returns the fields of an object, the items of a list or the entries of a stream as rows. In a list no row has a name. */
export function rows(text) {
  const all = parts(text);
  if (!isStream(all)) return all;
  return all.map(({ value }) => {
    const [id, entry] = parts(value);
    const words = parts(entry.value).map((word) => plain(word.value));
    const fields = words.flatMap((word, at) => (at % 2 === 0 ? [`${word}: ${words[at + 1]}`] : []));
    return { name: plain(id.value), value: JSON.stringify(fields.join('\n')) };
  });
}

/** Returns the forms in which a value can be shown, the most fitting first. */
export function forms(version) {
  const isPicture = pictureType(version) !== '';
  if (version.text === undefined) return isPicture ? ['picture', 'hex'] : ['hex'];
  if (isPicture) return ['picture', 'text', 'hex'];
  if (version.text.length > JSON_MAX || container(version.text) === '') return ['text', 'hex'];
  const all = parts(version.text);
  const isFlat = all.length > 0 && (isStream(all) || all.every(({ value }) => !/^[[{]/.test(value)));
  return isFlat ? ['table', 'json', 'text', 'hex'] : ['json', 'table', 'text', 'hex'];
}

const digits = (number, width) => number.toString(16).padStart(width, '0');

/** Returns up to `max` bytes as lines of 16: their place, their digits, and the characters among them. */
export function hex(version, max) {
  const bytes = bytesOf(version).subarray(0, max);
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = Array.from(bytes.subarray(at, at + 16));
    const signs = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${digits(at, 6)}  ${row.map((byte) => digits(byte, 2)).join(' ').padEnd(47)}  ${signs}\n`);
  }
  return lines.join('');
}
