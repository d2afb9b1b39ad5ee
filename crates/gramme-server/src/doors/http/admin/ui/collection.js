// The table of a collection's elements, and the form that changes one. The node pages, searches and orders them.

import { button, form, input, present } from './controls.js';
import { elementInputs } from './element-inputs.js';
import * as elements from './elements.js';
import { count } from './model.js';
import { shown, styled } from './plain.js';
import * as session from './session.js';
import * as user from './user.js';
import { made, write } from './write.js';

/** @typedef {import('./elements.js').Element} Element */
/** @typedef {import('./elements.js').Page} Page */
/** @typedef {(change: import('./elements.js').Change, done: string, verb: string) => Promise<boolean>} Save Returns whether it succeeded. */

const CELL_MAX = 2000;
const QUESTION_MAX = 80;
const TYPING_MS = 250;
const COLUMNS = /** @type {const} */ (['index', 'name', 'value', 'fields']);

/**
 * @param {string} text
 * @param {number} max
 */
const cut = (text, max) => (text.length > max ? `${text.slice(0, max)}…` : text);

/** @param {string[]} fields */
const lines = (fields) => fields.flatMap((field, at) => (at % 2 === 0 ? [`${field}: ${fields[at + 1]}`] : [])).join('\n');

/** One open collection. It keeps its search, page and form while the elements change. */
export class Viewer {
  /** @type {Page | undefined} */
  page;

  /** The offsets of the earlier pages and of this one. Pages of large elements are shorter. */
  offsets = [0];

  /** The number of the latest request. Answers to earlier ones are dropped. */
  request = 0;

  /**
   * @param {import('./elements.js').Place} place
   * @param {string} type
   * @param {Save} save
   */
  constructor(place, type, save) {
    this.place = place;
    this.type = type;
    this.save = save;
    this.kind = elements.KINDS[type];
    this.isWritable = user.may('write', place.bucket, place.key);
    this.columns = COLUMNS.filter((column) => this.kind[column]);
    this.search = input({ id: 'element-search', type: 'search', placeholder: 'Search', ariaLabel: 'Search the elements' });
    this.reverse = input({ id: 'element-order', type: 'checkbox' });
    this.range = Object.assign(styled('span', 'quiet'), { id: 'element-range' });
    this.previous = button('Previous', () => this.turnTo(this.offsets.length > 1 ? this.offsets.slice(0, -1) : [0]));
    this.next = button('Next', () => this.turnTo([...this.offsets, this.end()]));
    this.editing = made('div');
    this.rows = made('tbody');
    const headings = [...this.columns.map((column) => styled('th', column, this.kind[column])), Object.assign(made('th'), { ariaLabel: 'Actions' })];
    this.table = styled('div', 'value scroll', styled('table', type, made('thead', made('tr', ...headings)), this.rows));
    const bar = styled('p', 'row', this.search, made('label', this.reverse, ` ${this.kind.reversed}`), this.range, this.previous, this.next);
    if (this.isWritable) bar.append(button(`Add ${this.kind.unit}`, () => this.edit(), ''));
    this.host = styled('div', 'collection', bar, this.editing, this.table);
    this.previous.hidden = this.next.hidden = true;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let typing;
    this.search.addEventListener('input', () => {
      clearTimeout(typing);
      typing = setTimeout(() => this.turnTo([0]), TYPING_MS);
    });
    this.reverse.addEventListener('change', () => this.turnTo([0]));
  }

  offset() {
    return this.offsets[this.offsets.length - 1];
  }

  end() {
    return this.offset() + (this.page?.elements.length ?? 0);
  }

  /** @param {number[]} offsets */
  async turnTo(offsets) {
    this.offsets = offsets;
    this.previous.disabled = this.next.disabled = true;
    await this.refresh();
    this.table.scrollTop = 0;
  }

  /**
   * Reads the current page again. With `min`, the answer has seen that context.
   * @param {string} [min]
   * @returns {Promise<void>}
   */
  async refresh(min) {
    const request = ++this.request;
    const query = { offset: this.offset(), search: this.search.value, isReversed: this.reverse.checked };
    try {
      const page = await elements.read(this.place, query, min);
      if (request !== this.request || page.type !== this.type) return;
      if (page.elements.length === 0 && query.offset > 0) {
        // The collection has shrunk.
        this.offsets = this.offsets.filter((offset) => offset === 0 || offset < page.found);
        return await this.refresh(min);
      }
      this.page = page;
      this.draw(page, query);
    } catch (error) {
      if (request !== this.request) return;
      write(this.range, error instanceof session.TokenWanted ? 'Read again to log in.' : session.sentence(error));
    }
  }

  /**
   * @param {Page} page
   * @param {{ offset: number, search: string, isReversed: boolean }} query
   */
  draw(page, { offset, search, isReversed }) {
    const isPaged = page.elements.length < page.found;
    const total = `${count(page.count)} ${page.count === 1 ? this.kind.unit : this.kind.units}`;
    const part = isPaged ? `${count(offset + 1)}–${count(this.end())} of ` : '';
    write(this.range, part + (search === '' ? total : `${count(page.found)} found in ${total}`));
    Object.assign(this.previous, { hidden: !isPaged, disabled: offset === 0 });
    Object.assign(this.next, { hidden: !isPaged, disabled: this.end() >= page.found });
    // Rows that have not changed stay, so that a selection or a click in them survives.
    page.elements.forEach((element, at) => {
      // As with ZREVRANK, the highest score has rank 0 in reverse order.
      const index = this.type === 'zset' && isReversed ? page.count - 1 - element.index : element.index;
      const [before, key] = [this.rows.children[at], `${index} ${element.id} ${element.expires}`];
      if (before?.dataset.key === key) return;
      const row = this.row(element, index);
      row.dataset.key = key;
      if (before) before.replaceWith(row);
      else this.rows.append(row);
    });
    while (this.rows.children.length > page.elements.length) this.rows.lastChild.remove();
  }

  /**
   * @param {Element} element
   * @param {number} index
   */
  row(element, index) {
    const { name = '', value = '', fields = [] } = elements.readable(element);
    const texts = { index: String(index), name, value, fields: lines(fields) };
    const remove = () => window.confirm(`Delete the ${this.kind.unit} ${cut(this.kind.name ? name : value, QUESTION_MAX)}? This cannot be undone.`)
      && this.save({ type: this.type, old: element.id }, `The ${this.kind.unit} was deleted.`, 'deleted');
    const actions = styled('td', 'actions');
    if (this.isWritable) actions.append(button('Edit', () => this.edit(element)), button('Delete', remove, 'danger'));
    const cells = this.columns.map((column) => styled('td', column, shown(cut(texts[column], CELL_MAX))));
    if (element.expires) cells.at(-1).append(styled('span', 'quiet', `expires ${new Date(element.expires).toLocaleString()}`));
    return made('tr', ...cells, actions);
  }

  /**
   * Opens the form for a new element, or for changing `old`.
   * @param {Element} [old]
   */
  edit(old) {
    const { children, read } = elementInputs(this.type, old);
    const first = input({ type: 'checkbox' });
    if (this.type === 'list' && !old) children.push(made('label', first, ' Add it at the head'));
    if (this.type === 'stream' && old) children.push(styled('p', 'quiet', 'Entries cannot change. Saving deletes this one, and appends one with a new ID.'));
    const current = styled('p', 'problem');
    let id = old?.id;
    const untouched = JSON.stringify(read());
    const submit = async () => {
      // Saving would only give the entry another ID.
      if (this.type === 'stream' && old && JSON.stringify(read()) === untouched) return true;
      if (await this.save({ type: this.type, old: id, new: { ...read(), first: first.checked } }, 'Saved.', 'saved')) return true;
      // Once the person has been shown somebody else's change, they may replace it.
      const changed = old?.name !== undefined && this.page?.elements.find(({ name, encoding }) => name === old.name && encoding === old.encoding);
      if (changed && changed.id !== id) {
        id = changed.id;
        current.replaceChildren('Save again to replace what it has now: ', shown(cut(elements.readable(changed).value ?? '', CELL_MAX)));
      }
      return false;
    };
    present(this.editing, form(`${old ? 'Edit' : 'New'} ${this.kind.unit}`, [...children, current], 'Save', submit));
  }
}
