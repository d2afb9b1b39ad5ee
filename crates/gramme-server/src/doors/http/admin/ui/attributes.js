// Turns the type and the metadata of a version into headers, which hold bytes: each is one character. This file does not touch the
// document.

const META = 'gramme-meta-';

const asHeader = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('');

/** Whether the JSON of a version has its type and metadata as they are. Bytes that are no text come as a sign that says so. */
export const isWhole = ({ content_type: type, meta }) => ![type, ...Object.entries(meta).flat()].some((text) => text.includes('\ufffd'));

/** Returns the headers for a version that is whole. */
export const headers = ({ content_type: type, meta }) => Object.fromEntries([
  ...(type ? [['content-type', asHeader(type)]] : []),
  ...Object.entries(meta).map(([name, text]) => [META + name, asHeader(text)]),
]);

/** Reads an answer of type `multipart/mixed`, in which each byte is one character. Returns the headers of each version by its id. */
export function ofParts(answer) {
  const boundary = answer.slice(0, answer.indexOf('\r\n'));
  return new Map(answer.split(`${boundary}\r\n`).slice(1).map((part) => {
    const lines = part.slice(0, part.indexOf('\r\n\r\n')).split('\r\n').map((line) => [line.slice(0, line.indexOf(': ')), line.slice(line.indexOf(': ') + 2)]);
    const [, id] = lines.find(([name]) => name === 'gramme-sibling');
    return [id, Object.fromEntries(lines.filter(([name]) => name === 'content-type' || name.startsWith(META)))];
  }));
}
