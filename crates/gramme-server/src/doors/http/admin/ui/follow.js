// Waits until the open key changes. A hidden page does not wait: all its tabs share the few connections that a browser opens to a node.

import * as session from './session.js';
import * as store from './store.js';
import { byId, write } from './write.js';

// A person cannot read more states than this, of a key that changes all the time.
const PAUSE_MS = 500;
// A large value is read less often, so that an open page is no load for the node.
const BYTES_PER_MS = 500;
// So is a search that takes long.
const SEARCH_PAUSES = 10;
let waiting = new AbortController();
let resume = null;

const pause = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });
const say = (text) => write(byId('entry-live'), text);

async function wait(place, seen, changed, signal) {
  let isHeard = true;
  say('Live: changes show as they come.');
  await pause(PAUSE_MS + seen.cost.bytes / BYTES_PER_MS + seen.cost.searchMs * SEARCH_PAUSES);
  while (!signal.aborted) {
    try {
      const change = await store.change(place, seen, isHeard, signal);
      if (signal.aborted) return;
      isHeard = true;
      say('Live: changes show as they come.');
      if (change) await changed(change.context);
    } catch (error) {
      if (signal.aborted) return;
      const wantsToken = error instanceof session.TokenWanted;
      isHeard = false;
      say(`Not live. ${wantsToken ? 'Read again to log in.' : session.sentence(error)}`);
      if (wantsToken || error.status === 403) return;
    }
    await pause(2 * PAUSE_MS);
  }
}

export function stop() {
  waiting.abort();
  resume = null;
  say('');
}

/** Calls `changed` with the new context when the key has another state than `seen`. Ends the wait for any earlier state. */
export function start(place, seen, changed) {
  resume = () => {
    waiting.abort();
    waiting = new AbortController();
    if (!document.hidden) wait(place, seen, changed, waiting.signal);
  };
  resume();
}

document.addEventListener('visibilitychange', () => resume && resume());
