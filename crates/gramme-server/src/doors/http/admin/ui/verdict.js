// Shows the verdict, also in the tab's title, for as long as it is fresh. After that it is unknown, and the banner says why.

import { problems } from './model.js';
import { byId, write } from './write.js';

/** Longer than the pause between two requests, plus the 1.5 s for which the node waits for a silent member. */
const FRESH_MS = 2800;
const [content, verdict, badge, words, banner, freshness] = /** @type {HTMLElement[]} */ (
  ['content', 'verdict', 'level', 'sentence', 'banner', 'freshness'].map(byId));
let [node, answeredAt] = [window.location.host, ''];
/** @type {ReturnType<typeof setTimeout> | undefined} */
let expiry;

/**
 * @param {string} level
 * @param {string} sentence
 * @param {string} alert The text of the banner.
 */
function show(level, sentence, alert = '') {
  clearTimeout(expiry);
  verdict.dataset.level = level;
  write(badge, level);
  write(words, sentence);
  write(banner, alert);
  banner.hidden = alert === '';
  content.classList.toggle('stale', level === 'unknown');
  if (!content.hidden) document.title = level === 'healthy' ? 'Gramme' : `${level}: Gramme`;
}

const expectAnswer = () => { expiry = setTimeout(() => silent('it does not answer in time'), FRESH_MS); };

/** @param {{ verdict: { level: string, sentence: string }, asked: { node: { name: string } } }} overview */
export function fresh(overview) {
  const open = problems(overview).length;
  const more = open === 0 ? '' : open === 1 ? '; one open problem' : `; ${open} open problems`;
  node = `${overview.asked.node.name} at ${window.location.host}`;
  answeredAt = new Date().toLocaleTimeString([], { hourCycle: 'h23' });
  show(overview.verdict.level, overview.verdict.sentence + more);
  write(freshness, `as of ${answeredAt}`);
  expectAnswer();
}

/** @param {string} why */
export function silent(why) {
  const since = answeredAt && ` What is below is as of ${answeredAt}.`;
  const alert = `${node} gives no answer: ${why}.${since} The page keeps asking, and every other node serves it too.`;
  show('unknown', 'the node gives no answer', alert);
  write(freshness, 'no answer');
}

/** @param {string} why The node's refusal. */
export function barred(why) {
  show('unknown', 'you may not see the cluster', `${node}: ${why}. You can still see the data that you may read.`);
  write(freshness, 'refused');
}

/** The page begins to ask. */
export function asking() {
  show('unknown', 'asking the node');
  expectAnswer();
}

/** The page stops asking. */
export function paused() {
  show('unknown', 'the page is not asking the node');
  write(freshness, 'paused');
}
