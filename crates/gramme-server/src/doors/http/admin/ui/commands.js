// The console for Redis commands.

import { wantToken } from './login.js';
import { shown, styled } from './plain.js';
import { formatReplies } from './replies.js';
import * as session from './session.js';
import { byId, made, write } from './write.js';

const ENTRIES_MAX = 50;
const [form, input, database, send, log, hint] =
  /** @type {[HTMLFormElement, HTMLTextAreaElement, HTMLInputElement, HTMLButtonElement, HTMLElement, HTMLElement]} */ (
    ['console-form', 'console-input', 'console-database', 'console-run', 'console-log', 'console-hint'].map(byId));
/** The bucket of each database. */
const BUCKETS = Array.from({ length: 16 }, (_, number) => (number === 0 ? 'default' : `redis-db-${number}`));
/** @type {string[]} */
const history = [];
let position = 0;
let openBucket = '';
/** Whether the person has chosen the database. It then no longer follows the open bucket. */
let isChosen = false;
let ran = () => {};

/** @param {() => void} listener Called after commands have run, which may have changed any key. */
export const onRun = (listener) => { ran = listener; };

function showHint() {
  const bucket = BUCKETS[database.valueAsNumber];
  write(hint, !bucket || ['', bucket].includes(openBucket) ? '' : `Commands run in the bucket ${bucket}, not in ${openBucket}.`);
}

/** @param {string} bucket The one that the page now lists. */
export function followBucket(bucket) {
  openBucket = bucket;
  if (!isChosen && !send.disabled && BUCKETS.includes(bucket)) database.value = String(BUCKETS.indexOf(bucket));
  showHint();
}

/**
 * The node keeps nothing between two requests. So each one names the database, and the node refuses commands that need other state.
 * @param {string} commands
 * @returns {Promise<string>}
 */
async function run(commands) {
  try {
    const { headers, bytes } = await session.postBytes(`v1/redis?database=${database.valueAsNumber}`, commands);
    const [selected, warning] = ['gramme-database', 'gramme-warning'].map((name) => headers.get(name));
    isChosen ||= selected !== database.value || /^\s*select\s/im.test(commands);
    database.value = selected;
    return [...formatReplies(bytes, commands), ...(warning ? [`(${warning})`] : [])].join('\n');
  } catch (error) {
    if (!(error instanceof session.TokenWanted)) {
      return `${session.sentence(error)} ${session.isNotApplied(error) ? 'Nothing was run.' : 'The commands may have run.'}`;
    }
    wantToken(() => input.focus());
    return 'Nothing was run, because the node did not accept the token.';
  }
}

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const commands = input.value.trim();
  // Commands never overtake earlier ones, which may select their database.
  if (commands === '' || send.disabled) return;
  position = history.push(commands);
  input.value = '';
  const reply = made('pre', '…');
  log.append(made('div', styled('pre', 'typed', `[${database.valueAsNumber}]> `, shown(commands)), reply));
  if (log.children.length > ENTRIES_MAX) log.firstElementChild?.remove();
  send.disabled = database.disabled = true;
  reply.replaceChildren(shown(await run(commands)));
  send.disabled = database.disabled = false;
  log.scrollTop = log.scrollHeight;
  showHint();
  ran();
});

database.addEventListener('input', () => {
  isChosen = true;
  showHint();
});

input.addEventListener('keydown', (event) => {
  const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  if (event.key === 'Enter' && !event.shiftKey && !event.isComposing) {
    event.preventDefault();
    form.requestSubmit();
  } else if (step && input.value === (history[position] ?? '')) {
    event.preventDefault();
    position = Math.min(Math.max(position + step, 0), history.length);
    input.value = history[position] ?? '';
  }
});
