// Formats replies in RESP as redis-cli does. This file does not touch the document.

import { lettersOf } from './address.js';

const CUT_SHORT = '(the replies are too long: the rest is missing, and later commands may not have run)';

/** The commands whose reply is meant to be read as lines. */
const REPORT = /^\s*(info|client\s+(info|list)|cluster\s+(info|nodes))(\s|$)/i;
/** @type {Record<string, string>} */
const ESCAPES = { '\\': '\\', '"': '"', '\n': 'n', '\r': 'r', '\t': 't', '\x07': 'a', '\b': 'b' };
/** @type {Record<string, string>} */
const LABELS = { '-': '(error) ', ':': '(integer) ', ',': '(double) ', '(': '(big number) ' };
/** @type {Record<string, { sign: string, name: string }>} */
const LISTS = { '*': { sign: ')', name: 'array' }, '~': { sign: '~', name: 'set' }, '%': { sign: '#', name: 'hash' } };

/**
 * Returns bytes as a word that a command can take.
 * @param {Uint8Array} bytes
 */
const quoted = (bytes) => `"${lettersOf(bytes).replace(/[^ -~]|["\\]/g, (letter) => (
  `\\${ESCAPES[letter] ?? `x${letter.charCodeAt(0).toString(16).padStart(2, '0')}`}`))}"`;

/**
 * @param {Uint8Array} bytes
 * @param {string} commands One on each line.
 * @returns {string[]} a text for each reply
 */
export function formatReplies(bytes, commands) {
  const areReports = commands.split('\n').filter((line) => /[^ \t-\r]/.test(line)).map((line) => REPORT.test(line));
  let at = 0;
  let isCutShort = false;

  /** @returns {string} */
  function next(isReport = false) {
    const end = bytes.indexOf(10, at);
    isCutShort ||= end < 0;
    if (isCutShort) return '';
    const [kind, line] = [String.fromCharCode(bytes[at]), new TextDecoder().decode(bytes.subarray(at + 1, end - 1))];
    at = end + 1;
    if (kind === '_' || ('$*'.includes(kind) && line === '-1')) return '(nil)';
    if (kind === '#') return line === 't' ? '(true)' : '(false)';
    if (kind in LISTS) return list(kind, Number(line));
    if (!'$='.includes(kind)) return `${LABELS[kind] ?? ''}${line}`;
    // A verbatim string begins with its format, such as `txt:`.
    const value = bytes.subarray(kind === '=' ? at + 4 : at, at + Number(line));
    at += Number(line) + 2;
    isCutShort ||= at > bytes.length;
    return isReport || kind === '=' ? new TextDecoder().decode(value).replaceAll('\r\n', '\n') : quoted(value);
  }

  /**
   * @param {string} kind
   * @param {number} count
   */
  function list(kind, count) {
    const width = String(count).length;
    const items = [];
    for (let number = 1; number <= count && !isCutShort; number += 1) {
      const [first, second] = [next(), kind === '%' ? next() : null];
      const item = second === null ? first : `${first} => ${second.includes('\n') ? '\n' : ''}${second}`;
      items.push(`${String(number).padStart(width)}${LISTS[kind].sign} ${item.replaceAll('\n', `\n${' '.repeat(width + 2)}`)}`);
    }
    return count === 0 ? `(empty ${LISTS[kind].name})` : items.join('\n');
  }

  /** @type {string[]} */
  const replies = [];
  while (at < bytes.length && !isCutShort) replies.push(next(areReports[replies.length]));
  return isCutShort ? [...replies, CUT_SHORT] : replies;
}
