// Shows the newest restore point that a follower has reported to any node.

import { span } from './model.js';
import { byId, write } from './write.js';

/** @typedef {{ age_ms: number, interval_ms: number }} RestorePoint */

/** @param {{ nodes: { says?: { restore_point?: RestorePoint } | null }[] }} overview */
export function showRestorePoint(overview) {
  const [newest] = overview.nodes.flatMap(({ says }) => says?.restore_point ?? []).sort((a, b) => a.age_ms - b.age_ms);
  const [panel, line] = /** @type {HTMLElement[]} */ ([byId('backups-panel'), byId('restore-point')]);
  panel.hidden = !newest;
  if (!newest) return;
  write(line, `The newest is ${span(newest.age_ms)} old, and one is due every ${span(newest.interval_ms)}.`);
}
