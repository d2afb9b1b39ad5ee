// The editor in which a person edits a value, or merges the versions of a key.

import { ttlField } from './forms.js';
import { container, fields } from './json.js';
import { changed, wrong } from './merging.js';
import { named, shown, styled } from './plain.js';
import { plain } from './value.js';
import { made, write } from './write.js';

const SHORT = 60;
const CHOICES_MAX = 200;

function button(children, act) {
  const element = made('button', ...children);
  element.type = 'button';
  element.addEventListener('click', act);
  return element;
}

const words = (value) => {
  if (value === undefined) return 'leave it out';
  const text = plain(value);
  return shown(text.length > SHORT ? `${text.slice(0, SHORT)}…` : text || '""');
};

/** Returns the fields that differ, each with a button for what every version has, and a function that marks what is chosen. */
function choicesOf(choices, area) {
  const buttons = [];
  const groups = choices.slice(0, CHOICES_MAX).map(({ name, values, both }) => {
    const group = styled('div', 'choice', made('b', named(name)));
    group.setAttribute('role', 'group');
    group.setAttribute('aria-label', name);
    for (const value of new Set(both === undefined ? values : [both, ...values])) {
      const numbers = values.flatMap((other, at) => (other === value ? [at + 1] : []));
      const from = numbers.length === 0 ? 'combined' : `${numbers.length > 1 ? 'versions' : 'version'} ${numbers.join(', ')}`;
      const choice = button([styled('span', 'from', `${from}: `), words(value)], () => {
        area.value = changed(area.value, name, value);
        area.dispatchEvent(new Event('input'));
      });
      buttons.push({ choice, name, value });
      group.append(choice);
    }
    return group;
  });
  const mark = () => {
    const all = container(area.value) === '{' ? fields(area.value) : null;
    buttons.forEach(({ choice, name, value }) => {
      choice.disabled = all === null;
      choice.setAttribute('aria-pressed', String(all !== null && all.get(name) === value));
    });
  };
  return { groups, mark };
}

/**
 * Returns an editor that begins with a proposal. `save` gets the text that the person made of it and their time to live, if any; `cancel` is called if
 * they give up. If `addSibling` is given, they can send the same to it instead. A proposal with an `obstacle` cannot be saved.
 */
export function editor(proposal, { save, addSibling, cancel }) {
  const area = made('textarea');
  area.id = 'merged';
  area.spellcheck = false;
  area.rows = Math.min(24, Math.max(5, proposal.text.split('\n').length + 1));
  area.value = proposal.text;
  const label = made('label', 'The new value');
  label.htmlFor = area.id;
  const problem = styled('p', 'problem');
  problem.setAttribute('role', 'alert');
  const { groups, mark } = choicesOf(proposal.choices, area);
  const check = () => {
    const why = proposal.isJson ? wrong(area.value) : '';
    write(problem, why && `This is not JSON yet: ${why}`);
    return why === '';
  };
  area.addEventListener('input', () => {
    mark();
    if (problem.textContent !== '') check();
  });
  mark();
  const form = made('form');
  form.id = 'merge';
  form.className = proposal.isEdited ? 'panel editor edited' : 'panel editor';
  form.append(made('h3', proposal.isEdit ? 'Edit' : 'Merge'));
  if (groups.length > 0) {
    form.append(styled('p', 'quiet', 'These fields differ. Choose a value for each.'), styled('div', 'choices', ...groups));
  }
  const expiry = proposal.expires ? `expires ${new Date(proposal.expires).toLocaleString()}` : 'never expires';
  const ttl = ttlField('ttl', proposal.isEdit ? 'unchanged' : '');
  ttl.field.value = proposal.ttl ?? '';
  const facts = proposal.isEdit
    ? styled('p', 'row', ttl.label)
    : styled('p', 'quiet', `It ${expiry}, and has the metadata of all versions; where that differs, of the newest.`);
  const submit = made('button', proposal.isEdit ? 'Save' : 'Save as the only version');
  const giveUp = button(['Cancel'], cancel);
  giveUp.className = 'second';
  const send = (to) => check() && to(area.value.replaceAll('\n', proposal.ending), ttl.field.value && String(ttl.field.valueAsNumber));
  const beside = Object.assign(button(['Save as another version'], () => form.reportValidity() && send(addSibling)), {
    className: 'second',
    title: 'Keeps the stored value too. The key is then in conflict until the versions are merged.',
  });
  if (proposal.obstacle) form.append(label, area, styled('p', 'problem', proposal.obstacle), styled('p', 'row', giveUp));
  else form.append(label, area, facts, problem, styled('p', 'row', submit, addSibling ? beside : '', giveUp));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    send(save);
  });
  return form;
}
