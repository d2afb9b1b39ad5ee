// Shows why a read of a key was answered as it was: what each node holds, and the steps of the read.

import { shown, styled } from './plain.js';
import { made } from './write.js';

const HOLDS = /^(\S+) \((home|fallback)\) holds (.*)$/;

const isStrict = (seen) => seen.steps.some(({ what }) => what.includes("strict bucket's leader"));

const heading = (scope, ...children) => {
  const cell = made('th', ...children);
  cell.scope = scope;
  return cell;
};

/** Returns the rows of the table: the homes in their order, and the fallbacks that answered. */
function rowsOf(seen, homes) {
  const answers = new Map(seen.steps.flatMap(({ ms, what }) => {
    const [, name, role, held] = HOLDS.exec(what) || [];
    return name ? [[name, { ms, role, held }]] : [];
  }));
  const rows = homes.map(({ name, holds, error }) => ({
    name,
    role: 'home',
    ids: error ? null : (holds ? holds.siblings : []).map(({ id }) => id),
    error,
    ms: (answers.get(name) || {}).ms,
  }));
  const others = [...answers].filter(([name]) => !homes.some((home) => home.name === name));
  return [...rows, ...others.map(([name, { ms, role, held }]) => ({ name, role, ms, ids: held.match(/[0-9a-f]{16}\.\d+/g) || [] }))];
}

function cell(row, id) {
  if (row.ids === null) return made('td', '?');
  const holds = row.ids.includes(id);
  const element = styled('td', holds ? 'holds' : 'quiet', holds ? '●' : '–');
  element.setAttribute('aria-label', holds ? 'has it' : 'lacks it');
  return element;
}

/** Returns what the answer means, in sentences. */
function sentence(seen, rows, nodes) {
  const asked = rows.filter((row) => row.ms !== undefined).length;
  const by = nodes.get(seen.node) || 'The node';
  if (isStrict(seen)) return `The bucket is strict, so ${by} got this answer from its leader. It reflects every acknowledged write.`;
  const heard = `${by} answered as soon as it had heard from ${asked} ${asked === 1 ? 'node' : 'nodes'}.`;
  if (seen.versions.length === 0) {
    return `${heard} ${seen.deletes.length > 0 ? 'What they know last is that the value was deleted or has expired.' : 'None of them has a value.'}`;
  }
  if (seen.versions.length === 1) return `${heard} This version has replaced all earlier ones.`;
  if (seen.shown === 1) return `${heard} No write has replaced any of these versions, and this bucket shows the one written last.`;
  return `${heard} No write has replaced any of these versions, so it gave all of them.`;
}

/** Returns the section for a key that was read. `homes` is what each home says now, and `nodes` has their names by id. */
export function why(seen, homes, nodes) {
  const rows = rowsOf(seen, homes);
  const answered = [...seen.versions, ...seen.deletes].map(({ id }) => id);
  const others = [...new Set(rows.flatMap(({ ids }) => ids || []))].filter((id) => !answered.includes(id));
  const names = new Map([
    ...seen.versions.map(({ id }, at) => [id, `version ${at + 1}`]),
    ...seen.deletes.map(({ id }) => [id, 'a delete']),
    ...others.map((id) => [id, 'another version']),
  ]);
  const columns = [...names.keys()];
  const head = made('tr', heading('col', 'Node'), ...columns.map((id) => heading('col', names.get(id))), ...(isStrict(seen) ? [] : [heading('col', 'Answered after')]));
  const body = rows.map((row) => made(
    'tr',
    heading('row', shown(row.name), styled('span', 'quiet', ` ${row.role}`)),
    ...columns.map((id) => cell(row, id)),
    ...(isStrict(seen) ? [] : [made('td', row.error ? `no answer: ${row.error}` : row.ms === undefined ? 'not waited for' : `${row.ms} ms`)]),
  ));
  const steps = seen.steps.map(({ ms, what }) => {
    const told = what.replace(/[0-9a-f]{16}\.\d+/g, (id) => names.get(id) || 'an older version');
    return made('li', ...(ms ? [styled('span', 'ms', `${ms} ms`)] : []), shown(told));
  });
  const table = styled('div', 'scroll', made('table', made('thead', head), made('tbody', ...body)));
  table.tabIndex = 0;
  table.setAttribute('role', 'region');
  table.setAttribute('aria-label', 'What each node holds');
  return [made('h3', 'Why this answer'), made('p', sentence(seen, rows, nodes)), table, styled('ol', 'steps', ...steps)];
}
