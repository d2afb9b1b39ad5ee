// The console for Redis commands, and the list of the slowest ones.

import { named, shown, styled } from './plain.js';
import { formatReplies } from './replies.js';
import * as session from './session.js';
import * as user from './user.js';
import { byId, made, write } from './write.js';

/** @typedef {{ time: string, took_us: number, words: string[], client: string }} SlowCommand */

const ENTRIES_MAX = 50;
const [form, input, database, log] = /** @type {[HTMLFormElement, HTMLTextAreaElement, HTMLInputElement, HTMLElement]} */ (
  ['console-form', 'console-input', 'console-database', 'console-log'].map(byId));
/** @type {string[]} */
const history = [];
let position = 0;
let slowestShown = '';

/**
 * @param {string} commands
 * @returns {Promise<string>}
 */
async function run(commands) {
  const select = database.valueAsNumber > 0 ? `SELECT ${database.valueAsNumber}\r\n` : '';
  try {
    // If SELECT failed, the commands would run in database 0.
    const check = select && formatReplies(await session.postBytes('v1/redis', select))[0];
    if (check && check !== 'OK') return check;
    return formatReplies(await session.postBytes('v1/redis', select + commands)).slice(select ? 1 : 0).join('\n');
  } catch (error) {
    if (error instanceof session.TokenWanted) return 'The node needs a token: reload this page, and give it one.';
    return `${session.sentence(error)}${session.isNotApplied(error) ? '' : ' The commands may have run.'}`;
  }
}

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const commands = input.value.trim();
  if (commands === '') return;
  position = history.push(commands);
  input.value = '';
  const reply = made('pre', '…');
  log.append(made('div', styled('pre', 'typed', '> ', shown(commands)), reply));
  if (log.children.length > ENTRIES_MAX) log.firstElementChild?.remove();
  reply.replaceChildren(shown(await run(commands)));
  log.scrollTop = log.scrollHeight;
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

/** Only an administrator sees them, since they have keys and values. */
export async function showSlowest() {
  /** @type {{ commands: SlowCommand[] }} */
  const { commands } = user.may('admin') ? await session.ask('v1/redis/slow').catch(() => ({ commands: [] })) : { commands: [] };
  /** @type {HTMLElement} */ (byId('slow-panel')).hidden = commands.length === 0;
  if (slowestShown === JSON.stringify(commands)) return;
  slowestShown = JSON.stringify(commands);
  byId('slow')?.replaceChildren(...commands.map((command) => {
    const [took, ended, client] = [styled('td', 'number'), made('td'), made('td')];
    write(took, `${Math.round(command.took_us / 1000).toLocaleString()} ms`);
    write(ended, new Date(command.time).toLocaleString([], { hourCycle: 'h23' }));
    write(client, command.client);
    return made('tr', took, ended, client, styled('td', 'command', named(command.words.join(' '))));
  }));
}
