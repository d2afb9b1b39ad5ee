// The table of nodes, grouped by zone.

import { at, byName, bytes, count, load, percent, rate, row } from './model.js';
import { styled } from './plain.js';
import { fit, made, write } from './write.js';

/** @typedef {{ name: string, colour: string, described: { zone: string } }} Node */
/** @typedef {{ text: string, colour?: string, used?: number }} Cell `used` is the filled part of a meter, from 0 to 1. */

/** Each column's field, heading and classes. Those of class `detail` are shown on request. */
const COLUMNS = [
  ['state', 'State', 'badge'],
  ['zone', 'Zone', 'zone'],
  ['cpu', 'CPU', 'number'],
  ['memory', 'Memory', 'number'],
  ['disk', 'Disk free', 'number'],
  ['stored', 'Stored', 'number'],
  ['requests', 'Requests', 'number'],
  ['failed', 'Failed', 'number'],
  ['load', 'Load', 'number'],
  ['hints', 'Hints', 'number'],
  ['uptime', 'Uptime', 'number'],
  ['address', 'HTTP address', 'detail'],
  ['version', 'Version', 'detail'],
  ['sync', 'Sync time', 'number detail'],
  ['oldestHint', 'Oldest hint', 'number detail'],
  ['verified', 'Oldest audit', 'number detail'],
  ['unseen', 'Missing writes', 'number detail'],
  ['tombstones', 'Tombstones', 'number detail'],
  ['waitsFor', 'Tombstones wait for', 'detail'],
];
const DISK_WARNING = 0.85;

/**
 * Returns the cells about a node's resources and requests. They are blank for a node that does not answer.
 * @param {Node} node
 * @returns {Record<string, Cell>}
 */
function resources(node) {
  const none = { text: '–' };
  const [recent, memory] = [at(node, 'says.recent'), at(node, 'says.memory')];
  const [disk, free] = [at(node, 'says.machine.disk_bytes'), at(node, 'says.machine.disk_free_bytes')];
  const seconds = recent?.window_ms >= 1000 ? recent.window_ms / 1000 : 0;
  const diskUsed = 1 - free / disk;
  return {
    cpu: seconds ? { text: percent(recent.cpu_ms / recent.window_ms) } : none,
    requests: seconds ? { text: rate(recent.requests / seconds) } : none,
    failed: seconds ? { text: rate(recent.failed / seconds), colour: recent.failed > 0 ? 'red' : '' } : none,
    memory: memory ? {
      text: `${bytes(memory.used_bytes)} of ${bytes(memory.limit_bytes)}`,
      used: memory.used_bytes / memory.limit_bytes,
      colour: memory.pressure === 'normal' ? '' : memory.pressure === 'high' ? 'yellow' : 'red',
    } : none,
    disk: disk ? { text: bytes(free), used: diskUsed, colour: at(node, 'says.store.full') ? 'red' : diskUsed > DISK_WARNING ? 'yellow' : '' } : none,
  };
}

/**
 * @param {string} scope
 * @param {string} className
 * @param {string} text
 */
const heading = (scope, className, text) => Object.assign(styled('th', className, text), { scope });

const emptyRow = () => made('tr', heading('row', '', ''), ...COLUMNS.map(([, , className]) => styled('td', className)));
const emptyGroup = () => made('tbody', styled('tr', 'zone-row', Object.assign(heading('rowgroup', '', ''), { colSpan: COLUMNS.length + 1 })));

/**
 * @param {HTMLTableRowElement} line
 * @param {Node} node
 * @param {unknown} share
 */
function fillRow(line, node, share) {
  /** @type {Record<string, any>} */
  const values = row(node, share);
  /** @type {Record<string, Cell>} */
  const cells = {
    ...resources(node),
    state: { text: values.state, colour: node.colour },
    load: at(node, 'says.load') ? { text: values.load, colour: values.isOut ? 'yellow' : '' } : { text: '–' },
  };
  write(line.cells[0], node.name + (values.isAsked ? '*' : ''));
  COLUMNS.forEach(([field], i) => {
    const { text, colour = '', used } = cells[field] ?? { text: values[field] };
    const cell = line.cells[i + 1];
    write(cell, text);
    cell.dataset.colour = colour;
    cell.classList.toggle('meter', used !== undefined);
    if (used !== undefined) cell.style.setProperty('--used', `${Math.min(used * 100, 100).toFixed(1)}%`);
  });
}

/**
 * @param {HTMLTableElement} table
 * @param {{ nodes: Node[] }} overview
 */
export function showNodes(table, overview) {
  if (!table.tHead) {
    const headings = COLUMNS.map(([, title, className]) => heading('col', className, title));
    table.append(made('thead', made('tr', heading('col', '', 'Node'), ...headings)));
  }
  const nodes = [...overview.nodes].sort((a, b) => byName(a.name, b.name));
  const zones = [...new Set(nodes.map((node) => node.described.zone))].sort(byName);
  // If every node is a zone of its own, the zone is only a column.
  const isGrouped = zones.length < nodes.length;
  const groups = isGrouped ? zones.map((zone) => nodes.filter((node) => node.described.zone === zone)) : [nodes];
  table.classList.toggle('grouped', isGrouped);
  fit(table, groups.length + 1, emptyGroup);
  const { shares } = load(overview);
  groups.forEach((members, i) => {
    const body = table.tBodies[i];
    fit(body, members.length + 1, emptyRow);
    const down = members.filter((node) => node.colour === 'red').length;
    const [title] = body.rows[0].cells;
    write(title, `Zone ${zones[i] || '(none)'}: ${count(members.length - down)} of ${count(members.length)} up`);
    title.dataset.colour = down > 0 ? 'red' : '';
    members.forEach((node, place) => fillRow(body.rows[place + 1], node, shares.get(node.name)));
  });
}
