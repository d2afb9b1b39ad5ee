// Proposes one value in the place of several. This file does not touch the document.

import * as attributes from './attributes.js';
import { joined } from './differ.js';
import { container, fields, list, object, parts } from './json.js';

/** Returns whether all versions are objects (`{`), lists (`[`) or texts (`text`); an empty text if one is binary. */
function kindOf(versions) {
  if (versions.length === 0 || versions.some((version) => version.text === undefined)) return '';
  const kinds = new Set(versions.map((version) => container(version.text)));
  const [kind] = kinds;
  return kinds.size === 1 && kind !== '' ? kind : 'text';
}

const DEPTH_MAX = 8;
const itemsOf = (text) => parts(text).map(({ value }) => value);
const newest = (values) => values.find((value) => value !== undefined);

/** Returns the name of each field of the objects, with its JSON in every one of them. */
function byField(texts) {
  const all = texts.map(fields);
  const names = new Set(all.flatMap((each) => [...each.keys()]));
  return [...names].map((name) => ({ name, values: all.map((each) => each.get(name)) }));
}

/** Returns all items of both lists. An item that both have comes once. */
function allItems(a, b) {
  const left = new Map();
  a.forEach((item) => left.set(item, (left.get(item) || 0) + 1));
  const more = b.filter((item) => {
    const count = left.get(item) || 0;
    left.set(item, count - 1);
    return count <= 0;
  });
  return [...a, ...more];
}

/** Returns the JSON that keeps the items of all lists, or the fields of all objects; `undefined` if the values are neither. */
function combined(values, depth = 0) {
  const given = values.filter((value) => value !== undefined);
  if (given.every((value) => value.startsWith('['))) return `[${given.map(itemsOf).reduce(allItems).join(',')}]`;
  if (depth === DEPTH_MAX || !given.every((value) => value.startsWith('{'))) return undefined;
  const members = byField(given).map(({ name, values: all }) => `${JSON.stringify(name)}:${combined(all, depth + 1) ?? newest(all)}`);
  return `{${members.join(',')}}`;
}

const ofObjects = (texts) => {
  const choices = byField(texts).map((field) => ({ ...field, both: new Set(field.values).size > 1 ? combined(field.values) : undefined }));
  return {
    text: object(choices.map(({ name, values, both }) => [name, both ?? newest(values)])),
    choices: choices.filter(({ values }) => new Set(values).size > 1),
  };
};

const ofLists = (texts) => ({ text: list(texts.map(itemsOf).reduce(allItems)), choices: [] });

const ofTexts = (texts) => ({ text: texts.map((text) => text.split(/\r?\n/)).reduce(joined).join('\n'), choices: [] });

/**
 * Returns a proposal made of all versions, of which the newest comes first; `null` if there can be none. `choices` names the
 * fields that differ, each with its JSON in every version, and in `both` their combination if they are lists or objects.
 */
export function proposal(versions) {
  const kind = kindOf(versions);
  if (kind === '') return null;
  const texts = versions.map((version) => version.text);
  const made = { '{': ofObjects, '[': ofLists, text: ofTexts }[kind](texts);
  const expires = versions.map((version) => version.expires);
  return {
    ...made,
    isJson: kind !== 'text',
    // An editor of a browser knows one kind of line break, so the other is put back afterwards.
    ending: texts.every((text) => text.includes('\r\n')) ? '\r\n' : '\n',
    attributes: attributes.merged(versions),
    expires: expires.every(Boolean) ? expires.sort().at(-1) : undefined,
  };
}

/** Returns the start for editing one version or a new value, or `null` if a text area would change the version's bytes. */
export function draft(version) {
  const { text, expires, content_type: type } = version ?? { text: '' };
  if (text === undefined) return null;
  const ending = text.includes('\r\n') ? '\r\n' : '\n';
  if (text.replace(/\r\n|\r|\n/g, ending) !== text) return null;
  const isJson = /json/.test(type) && wrong(text) === '';
  return { text, choices: [], isJson, ending, attributes: version && attributes.of(version), expires, isEdit: true };
}

/** Returns the text of an object with a field changed, or without it if `value` is `undefined`. */
export function changed(text, name, value) {
  const all = fields(text);
  if (value === undefined) all.delete(name);
  else all.set(name, value);
  return object(all);
}

/** Returns why a text cannot be saved as JSON, or an empty text. */
export function wrong(text) {
  try {
    JSON.parse(text);
    return '';
  } catch (error) {
    return error.message;
  }
}
