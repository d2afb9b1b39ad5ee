// Asks for a token when the cluster wants one.

import * as session from './session.js';
import { byId, write } from './write.js';

const waiting = new Set();

/** Shows the form in the place of everything else. Calls `then` once a token has been typed. */
export function wantToken(then) {
  waiting.add(then);
  document.body.classList.add('locked');
  byId('token-form').hidden = false;
  if (session.hasToken()) {
    session.forgetToken();
    write(byId('token-remark'), 'That is not the token of this cluster.');
  }
  byId('token').focus();
}

byId('token-form').addEventListener('submit', (event) => {
  event.preventDefault();
  session.setToken(byId('token').value.trim());
  byId('token').value = '';
  byId('token-form').hidden = true;
  document.body.classList.remove('locked');
  const all = [...waiting];
  waiting.clear();
  all.forEach((then) => then());
});
