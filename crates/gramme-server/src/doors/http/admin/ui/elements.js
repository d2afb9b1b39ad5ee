// Reads and changes the elements of collections, and converts their bytes to and from editable text. This file does not touch the document.

import { code, lettersOf, unpacked } from './address.js';
import * as session from './session.js';

/** @typedef {{ bucket: string, key: string }} Place */
/** @typedef {{ name?: string, value?: string, fields?: string[] }} Parts */
/** @typedef {Parts & { index: number, id: string, encoding?: string, expires?: string }} Element */
/** @typedef {{ type: string, count: number, found: number, elements: Element[] }} Page */
/** @typedef {{ type: string, old?: string, new?: object }} Change */

/**
 * What each type calls its elements and their parts. A type lacks the parts that it has no title for.
 * @type {Record<string, { unit: string, units: string, reversed: string, index?: string, name?: string, value?: string, fields?: string }>}
 */
export const KINDS = {
  hash: { unit: 'field', units: 'fields', reversed: 'Reverse order', name: 'Field', value: 'Value' },
  set: { unit: 'member', units: 'members', reversed: 'Reverse order', name: 'Member' },
  zset: { unit: 'member', units: 'members', reversed: 'Highest first', index: 'Rank', name: 'Member', value: 'Score' },
  list: { unit: 'element', units: 'elements', reversed: 'Last first', index: 'Index', value: 'Element' },
  stream: { unit: 'entry', units: 'entries', reversed: 'Newest first', name: 'ID', fields: 'Fields' },
};

const PAGE = 50;

/** @param {Place} place */
const path = ({ bucket, key }) => `v1/elements/${bucket}?key=${key}`;

/**
 * Reads a page. With `min`, the answer has seen that context.
 * @param {Place} place
 * @param {{ offset: number, search: string, isReversed: boolean }} query
 * @param {string} [min]
 * @returns {Promise<Page>}
 */
export async function read(place, { offset, search, isReversed }, min) {
  const address = `${path(place)}&limit=${PAGE}&offset=${offset}&reverse=${Number(isReversed)}&search=${code(search)}`;
  return (await session.send(address, { headers: min ? { 'gramme-min': min } : {} })).json;
}

/**
 * Changes one element, and returns the key's new context. Fails with status 412 instead of replacing an element other than `old`.
 * @param {Place} place
 * @param {Change} change
 * @param {Record<string, string>} [headers]
 * @returns {Promise<string>}
 */
export async function change(place, change, headers) {
  const options = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(change) };
  return (await session.send(path(place), options)).headers.get('gramme-context');
}

/** @param {string} text */
const utf8 = (text) => new TextEncoder().encode(text);

/** @param {Uint8Array} bytes */
const escaped = (bytes) => lettersOf(bytes).replace(/[^ -~]|\\/g, (letter) => (
  letter === '\\' ? '\\\\' : `\\x${letter.charCodeAt(0).toString(16).padStart(2, '0')}`));

/** @param {string} text */
const unescaped = (text) => lettersOf(utf8(text)).replace(/\\\\|\\x([0-9a-f]{2})/gi, (_, digits) => (
  digits ? String.fromCharCode(parseInt(digits, 16)) : '\\'));

/**
 * @param {Parts} parts
 * @param {(text: string) => string} convert
 * @returns {Parts}
 */
const mapParts = ({ name, value, fields }, convert) => ({
  name: name === undefined ? name : convert(name),
  value: value === undefined ? value : convert(value),
  fields: fields?.map(convert),
});

/**
 * Returns an element's parts as text. Bytes that are not UTF-8 are escaped, as in `\xff`.
 * @param {Element} element
 */
export const readable = (element) => mapParts(element, (text) => (element.encoding ? escaped(unpacked(text)) : text));

/**
 * Returns an element's parts for a form. They are also escaped if they have line breaks that the form's inputs would alter.
 * @param {Element} element
 */
export function editable(element) {
  const { name = '', value = '', fields = [] } = element;
  const lines = [name, ...fields.filter((_, at) => at % 2 === 0)];
  const isAltered = lines.some((text) => /[\r\n]/.test(text)) || [value, ...fields].some((text) => text.includes('\r'));
  const parts = isAltered ? mapParts(element, (text) => escaped(utf8(text))) : readable(element);
  return { parts, isEscaped: isAltered || element.encoding !== undefined };
}

/**
 * Returns what a form's parts are called in a change.
 * @param {Parts} parts
 * @param {boolean} isEscaped
 */
export const encoded = (parts, isEscaped) => (isEscaped ? { ...mapParts(parts, (text) => btoa(unescaped(text))), encoding: 'base64' } : parts);
