// Formats replies in RESP as redis-cli does. This file does not touch the document.

const CUT_SHORT = '(the replies are too long: the rest is missing, and later commands may not have run)';

/** @param {Uint8Array} bytes */
function quoted(bytes) {
  try {
    return JSON.stringify(new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes));
  } catch {
    const plain = (/** @type {number} */ byte) => byte >= 32 && byte < 127 && byte !== 34 && byte !== 92;
    return `"${Array.from(bytes, (byte) => (plain(byte) ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, '0')}`)).join('')}"`;
  }
}

/**
 * @param {Uint8Array} bytes
 * @returns {string[]} a text for each reply
 */
export function formatReplies(bytes) {
  let at = 0;
  let isCutShort = false;

  /** @returns {string} */
  function next() {
    const end = bytes.indexOf(10, at);
    isCutShort ||= end < 0;
    if (isCutShort) return '';
    const [kind, line] = [String.fromCharCode(bytes[at]), new TextDecoder().decode(bytes.subarray(at + 1, end - 1))];
    at = end + 1;
    if (kind === '_' || ('$*'.includes(kind) && line === '-1')) return '(nil)';
    if ('$='.includes(kind)) return bulk(Number(line));
    if ('*~>%'.includes(kind)) return list(Number(line) * (kind === '%' ? 2 : 1));
    return `${{ '-': '(error) ', ':': '(integer) ' }[kind] ?? ''}${line}`;
  }

  /** @param {number} length */
  function bulk(length) {
    const value = bytes.subarray(at, at + length);
    at += length + 2;
    isCutShort ||= at > bytes.length;
    // INFO is meant to be read as lines.
    return value[0] === 35 && value.includes(13) ? new TextDecoder().decode(value).replaceAll('\r', '') : quoted(value);
  }

  /** @param {number} count */
  function list(count) {
    const width = String(count).length;
    const items = [];
    for (let number = 1; number <= count && !isCutShort; number += 1) {
      items.push(`${String(number).padStart(width)}) ${next().replaceAll('\n', `\n${' '.repeat(width + 2)}`)}`);
    }
    return count === 0 ? '(empty array)' : items.join('\n');
  }

  const replies = [];
  while (at < bytes.length && !isCutShort) replies.push(next());
  return isCutShort ? [...replies, CUT_SHORT] : replies;
}
