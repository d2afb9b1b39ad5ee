// The inputs for one element of a collection.

import { area, button, input, labelled } from './controls.js';
import { KINDS, editable, encoded } from './elements.js';
import { styled } from './plain.js';
import { made } from './write.js';

/** @typedef {import('./elements.js').Element} Element */

/**
 * Returns the rows of fields and values of a stream entry, and a function that reads them.
 * @param {string[]} fields
 */
function entryInputs(fields) {
  const rows = made('div');
  const addRow = (name = '', value = '') => {
    const row = styled('div', 'row', labelled('Field', input({ value: name })), labelled('Value', area({ value })));
    row.append(button('Remove', () => rows.children.length > 1 && row.remove()));
    rows.append(row);
  };
  for (let at = 0; at < fields.length; at += 2) addRow(fields[at], fields[at + 1]);
  const read = () => ({ fields: [...rows.querySelectorAll('input, textarea')].map(({ value }) => value) });
  return { children: [rows, button('Another field', () => addRow())], read };
}

/**
 * Returns the inputs for a name, a value or both, and a function that reads them.
 * @param {string} type
 * @param {import('./elements.js').Parts} parts
 */
function partInputs(type, { name = '', value = '' }) {
  const kind = KINDS[type];
  const nameInput = input({ value: name });
  const valueInput = type === 'zset' ? input({ value, required: true }) : area({ value, rows: Math.min(1 + Math.floor(value.length / 60), 12) });
  const row = styled('div', 'row', kind.name ? labelled(kind.name, nameInput) : '', kind.value ? labelled(kind.value, valueInput) : '');
  return { children: [row], read: () => ({ name: kind.name && nameInput.value, value: kind.value && valueInput.value }) };
}

/**
 * Returns the inputs for a new element or for changing `old`, and a function that returns their content as the `new` of a change.
 * @param {string} type
 * @param {Element} [old]
 * @returns {{ children: HTMLElement[], read: () => object }}
 */
export function elementInputs(type, old) {
  const { parts, isEscaped } = old ? editable(old) : { parts: { fields: ['', ''] }, isEscaped: false };
  const { children, read } = type === 'stream' ? entryInputs(parts.fields ?? []) : partInputs(type, parts);
  if (isEscaped) children.push(styled('p', 'quiet', 'This element is not plain text. \\xff stands for a byte, and \\\\ for a backslash.'));
  return { children, read: () => encoded(read(), isEscaped) };
}
