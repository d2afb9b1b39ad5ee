// Asks for a token when the cluster wants one.

import * as session from './session.js';
import * as user from './user.js';
import { byId, write } from './write.js';

const WRONG = 'That is not the token of this cluster.';
const waiting = new Set();

/** Shows the form in the place of everything else. Calls `then` if the same user logs in again. Any other gets a new page. */
export function wantToken(then) {
  waiting.add(then);
  document.body.classList.add('locked');
  document.title = 'Gramme';
  byId('token-form').hidden = false;
  if (session.hasToken()) {
    session.forgetToken();
    write(byId('token-remark'), 'The cluster no longer accepts your token.');
  }
  byId('token').focus();
}

byId('token-form').addEventListener('submit', async (event) => {
  event.preventDefault();
  const token = byId('token').value.trim();
  let who;
  try {
    who = await session.whoHas(token);
  } catch (error) {
    write(byId('token-remark'), error instanceof session.TokenWanted ? WRONG : session.sentence(error));
    byId('token').select();
    return;
  }
  session.setToken(token);
  byId('token').value = '';
  if (!user.isCurrent(who)) {
    user.startAfresh();
    return;
  }
  byId('token-form').hidden = true;
  document.body.classList.remove('locked');
  const all = [...waiting];
  waiting.clear();
  all.forEach((then) => then());
});
