// Asks the node that served the page. If the cluster wants a token, this file keeps it for this tab alone.

import { lettersOf } from './address.js';

const TOKEN = 'gramme.token';
const PATIENCE_MS = 8000;

/** The node wants a token, or another one. */
export class TokenWanted extends Error {}

/** The node did not answer, or not as it should. The message is a sentence for a person. */
export class NoAnswer extends Error {}

/** The node answered that it does not do what it was asked for. The message is the node's own sentence. */
export class Refused extends NoAnswer {
  constructor(status, problem) {
    super(problem.detail || `it answers with status ${status}`);
    this.status = status;
    this.type = problem.type;
    this.outcome = problem.outcome;
  }
}

/** The page has not sent a write. The message is a sentence for a person, without its full stop. */
export class Declined extends Error {
  outcome = 'not_applied';
}

/** Returns a whole sentence for a person about what went wrong. The browser's console has what no person can mend. */
export function sentence(error) {
  if (error instanceof Declined) return `${error.message}.`;
  if (!(error instanceof NoAnswer)) {
    console.error(error);
    return 'The answer of the node is not what this page expects.';
  }
  if (!(error instanceof Refused)) return `The node that served this page gives no answer: ${error.message}.`;
  return `The node refuses this: ${error.message}.`;
}

/** Whether a failed write is known to have changed nothing. */
export const isNotApplied = (error) => error.outcome === 'not_applied' || error.status === 403;

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const setToken = (token) => sessionStorage.setItem(TOKEN, token);
export const forgetToken = () => sessionStorage.removeItem(TOKEN);

// Of a key with several values or none, the answer has another status than 200, and says no less for it.
const isAnswer = (response) => response.ok || response.status === 304 || /siblings\+json/.test(response.headers.get('content-type'));

/** A header holds bytes, one for each character. */
const bearer = (token) => `Bearer ${lettersOf(new TextEncoder().encode(token))}`;

/** Sends a request, and returns what `read` makes of the response. The path is relative to the page. */
async function exchange(path, { signal, isLong = false, waitMs = 0, token = sessionStorage.getItem(TOKEN), ...options }, read) {
  const headers = { accept: 'application/json', ...options.headers };
  // No token has a control character, and no header can.
  if (/\p{Cc}/u.test(token)) throw new TokenWanted();
  if (token !== null) headers.authorization = bearer(token);
  const end = new AbortController();
  let isLate = false;
  const timer = setTimeout(() => {
    isLate = true;
    end.abort();
  }, PATIENCE_MS + waitMs);
  const giveUp = () => end.abort();
  if (signal) signal.addEventListener('abort', giveUp);
  let response;
  try {
    response = await fetch(path, { ...options, headers, cache: 'no-store', credentials: 'omit', signal: end.signal });
    if (response.status === 401) throw new TokenWanted();
    // A long answer ends when it has all, and tells by itself if it cannot go on.
    if (isLong) clearTimeout(timer);
    if (!isAnswer(response)) throw new Refused(response.status, await response.json());
    return await read(response);
  } catch (error) {
    if (error instanceof TokenWanted || error instanceof NoAnswer) throw error;
    if (isLate) throw new NoAnswer('it does not answer in time');
    throw new NoAnswer(response ? 'its answer cannot be read' : 'nothing answers at its address');
  } finally {
    clearTimeout(timer);
    if (signal) signal.removeEventListener('abort', giveUp);
  }
}

/** Returns the JSON that the node answers at a path. */
export const ask = (path) => exchange(path, {}, (response) => response.json());

/** Sends a request with headers, and perhaps a body. Returns the headers of the answer, and its JSON if it has any. */
export const send = (path, options) => exchange(path, options, async (response) => ({
  headers: response.headers,
  json: [204, 304].includes(response.status) ? null : await response.json(),
}));

/** Returns the user who has a token. */
export const whoHas = (token) => exchange('v1/whoami', { token }, (response) => response.json());

/** Posts a text, and returns the headers and the bytes of the response. */
export const postBytes = (path, body) => exchange(path, { method: 'POST', body }, async (response) => (
  { headers: response.headers, bytes: new Uint8Array(await response.arrayBuffer()) }));

/** Reads a list of JSON objects, one a line, and calls `each` with every one as soon as it has come. */
export const lines = (path, signal, each) => exchange(path, { signal, isLong: true }, async (response) => {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { done, value } = await reader.read();
    const whole = (rest + (value || '')).split('\n');
    rest = whole.pop();
    whole.filter((line) => line !== '').forEach((line) => each(JSON.parse(line)));
    if (done) return;
  }
});
