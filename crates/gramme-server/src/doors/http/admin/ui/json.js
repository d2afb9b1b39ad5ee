// Cuts and writes JSON without reading its numbers and texts, so that each keeps all its digits and signs. The text must be
// valid JSON. This file does not touch the document.

const TOKEN = /"[^"\\]*(?:\\[^][^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/g;
const DEPTH_MAX = 40;

/** Whether a text is a JSON object (`{`) or a list (`[`). Returns that sign, or an empty text. */
export function container(text) {
  const first = text.trimStart()[0];
  if (first !== '{' && first !== '[') return '';
  try {
    JSON.parse(text);
    return first;
  } catch {
    return '';
  }
}

const isOpening = (token) => token === '{' || token === '[';
const isClosing = (token) => token === '}' || token === ']';

/** Returns the parts of an object or a list, each with its name (`null` in a list) and its JSON without blanks. */
export function parts(text) {
  const found = [];
  let depth = 0;
  let name = null;
  let value = '';
  const end = () => {
    if (value !== '') found.push({ name, value });
    name = null;
    value = '';
  };
  for (const token of text.match(TOKEN).slice(1, -1)) {
    if (depth === 0 && token === ',') {
      end();
    } else if (depth === 0 && token === ':') {
      name = JSON.parse(value);
      value = '';
    } else {
      depth += isOpening(token) ? 1 : isClosing(token) ? -1 : 0;
      value += token;
    }
  }
  end();
  return found;
}

/** Returns the parts of an object by their names. */
export const fields = (text) => new Map(parts(text).map(({ name, value }) => [name, value]));

/** Returns JSON with each part on a line of its own. */
export function indented(text) {
  const tokens = text.match(TOKEN) || [];
  const out = [];
  let depth = 0;
  const line = () => out.push('\n', '  '.repeat(Math.min(depth, DEPTH_MAX)));
  tokens.forEach((token, at) => {
    if (isClosing(token)) {
      depth -= 1;
      if (!isOpening(tokens[at - 1])) line();
    }
    out.push(token);
    if (isOpening(token)) {
      depth += 1;
      if (!isClosing(tokens[at + 1])) line();
    } else if (token === ',') {
      line();
    } else if (token === ':') {
      out.push(' ');
    }
  });
  return out.join('');
}

/** Returns the object that has these fields, a map of names and JSON. */
export const object = (all) => indented(`{${[...all].map(([name, value]) => `${JSON.stringify(name)}:${value}`).join(',')}}`);

/** Returns the list that has these items, each as JSON. */
export const list = (items) => indented(`[${items.join(',')}]`);
