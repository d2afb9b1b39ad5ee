// Shows the values of all versions of a key in one form, with what differs between them marked.

import { compared, marks } from './differ.js';
import { indented } from './json.js';
import { shown, styled } from './plain.js';
import { forms, hex, picture, plain, rows } from './value.js';
import { made } from './write.js';

export const NAMES = { text: 'Text', json: 'JSON', table: 'Table', picture: 'Picture', hex: 'Hex' };
const FIRST = { characters: 50000, bytes: 4096, rows: 200 };
const CELL_MAX = 5000;
const MOST = { characters: 4e6, bytes: 1 << 18, rows: 5000 };

const marked = (text, differs) => (differs ? made('mark', shown(text)) : shown(text));

/** Returns the texts as elements, with what differs between them marked. Blanks that this page made do not count. */
function texts(all, isLaidOut = false) {
  return compared(all, isLaidOut).map((pieces) => {
    const element = styled('pre', 'value');
    // Pieces that follow each other become one, so that a long text has few elements.
    let from = 0;
    pieces.forEach(({ differs }, at) => {
      if (at + 1 < pieces.length && pieces[at + 1].differs === differs) return;
      element.append(marked(pieces.slice(from, at + 1).map(({ text }) => text).join(''), differs));
      from = at + 1;
    });
    return element;
  });
}

const short = (text) => (text.length > CELL_MAX ? `${text.slice(0, CELL_MAX)}…` : text);

function table(head, all) {
  const body = made('tbody', ...all.map(({ name, text, differs }) => {
    const first = made('th', shown(short(name)));
    first.scope = 'row';
    const cell = text === null ? styled('td', 'quiet', made('mark', 'not there')) : made('td', marked(short(text), differs));
    return made('tr', first, cell);
  }));
  const names = [head, 'Value'].map((name) => {
    const cell = made('th', name);
    cell.scope = 'col';
    return cell;
  });
  return styled('div', 'value scroll', made('table', made('thead', made('tr', ...names)), body));
}

/** Returns tables of fields. Each has the fields of all versions in the same order, so that they stand side by side. */
function fieldTables(all, max) {
  const maps = all.map((each) => new Map(each.map(({ name, value }) => [name, value])));
  const names = [...new Set(maps.flatMap((map) => [...map.keys()]))].slice(0, max);
  return maps.map((map) => table('Field', names.map((name) => ({
    name,
    text: map.has(name) ? plain(map.get(name)) : null,
    differs: maps.some((other) => other.get(name) !== map.get(name)),
  }))));
}

function itemTables(all, max) {
  const values = all.map((each) => each.map(({ value }) => value));
  const flags = marks(values);
  return values.map((items, version) => table('Place', items.slice(0, max).map((value, at) => (
    { name: String(at + 1), text: plain(value), differs: flags[version][at] === 1 }))));
}

function tables(versions, max) {
  const all = versions.map((version) => rows(version.text));
  const isNamed = all.every((each) => each.every(({ name }) => name !== null));
  return isNamed ? fieldTables(all, max) : itemTables(all, max);
}

function pictureOf(version) {
  const image = styled('img', 'value');
  image.alt = 'The stored picture';
  image.addEventListener('error', () => image.replaceWith(styled('p', 'quiet', 'This browser cannot show the picture.')));
  image.src = picture(version);
  return image;
}

const MAKERS = {
  text: (versions, most) => texts(versions.map(({ text }) => text.slice(0, most.characters))),
  json: (versions, most) => texts(versions.map(({ text }) => indented(text).slice(0, most.characters)), true),
  hex: (versions, most) => {
    const all = texts(versions.map((version) => hex(version, most.bytes)));
    all.forEach((element) => element.classList.add('hex'));
    return all;
  },
  table: (versions, most) => tables(versions, most.rows),
  picture: (versions) => versions.map(pictureOf),
};

/** Whether the first part of a value in a form is not all of it. */
function isCut(version, form, most) {
  if (form === 'picture') return false;
  if (form === 'table') return rows(version.text).length > most.rows;
  if (form === 'hex') return version.size > most.bytes;
  return (form === 'json' ? indented(version.text) : version.text).length > most.characters;
}

/** Returns an element for each version: in the wanted form if that fits, or else in the one that fits best. */
export function show(versions, wanted, isLong) {
  const most = isLong ? MOST : FIRST;
  const chosen = versions.map((version) => {
    const fitting = forms(version);
    return fitting.includes(wanted) ? wanted : fitting[0];
  });
  const elements = new Array(versions.length);
  for (const form of new Set(chosen)) {
    const places = versions.map((_, at) => at).filter((at) => chosen[at] === form);
    MAKERS[form](places.map((at) => versions[at]), most).forEach((element, i) => { elements[places[i]] = element; });
  }
  return { elements, isCut: versions.some((version, at) => isCut(version, chosen[at], most)) };
}
