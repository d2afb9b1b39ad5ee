// The user who has logged in, and what they may do. The node checks every request itself; the page only leaves out what it would refuse.

import { link, name, recoded } from './address.js';
import { giveUp, mayDrop } from './drafts.js';
import { named } from './plain.js';
import * as session from './session.js';
import { byId, made, write } from './write.js';

/** @typedef {{ bucket: string, prefix: string }} Scope The prefix is coded as in an address. An empty bucket stands for all. */
/** @typedef {Scope & { right: string }} Grant */

/** @type {Grant[]} */
const EVERYTHING = [{ right: 'admin', bucket: '', prefix: '' }];
let grants = EVERYTHING;
/** The user whose data the page holds. */
let current = '';
const [box, userName, logout, clusterLink, newKey] = /** @type {HTMLElement[]} */ (['user', 'user-name', 'logout', 'to-cluster', 'new'].map(byId));

/**
 * Parses a permission such as `read:carts/shop-`. One that the page does not know allows nothing here.
 * @param {string} text
 * @returns {Grant}
 */
function grantOf(text) {
  const [, right = '', bucket = '', prefix = ''] = /^([^:]*):?([^/]*)\/?(.*)$/s.exec(text) ?? [];
  return { right, bucket, prefix: recoded(prefix) };
}

/**
 * Whether the user has a permission for all keys of a bucket that begin with `prefix`. Without a bucket, it must cover the cluster.
 * @param {string} right
 */
export const may = (right, bucket = '', prefix = '') => grants.some((grant) => (
  grant.right === 'admin' || (grant.right === right && ['', bucket].includes(grant.bucket) && prefix.startsWith(grant.prefix))));

/**
 * Returns where the user has a permission.
 * @param {string} right
 * @returns {Scope[]}
 */
export const scopes = (right) => grants.filter((grant) => grant.right === right || grant.right === 'admin');

/**
 * Returns a scope in words.
 * @param {Scope} scope
 */
export const describe = ({ bucket, prefix }) => (prefix === '' ? `the keys of ${bucket}` : `the keys of ${bucket} that begin with “${name(prefix)}”`);

/**
 * Returns a link to the keys of a scope.
 * @param {Scope} scope
 * @param {string} text
 * @returns {HTMLElement}
 */
export const linkTo = ({ bucket, prefix }, text) => Object.assign(made('a', named(text)), { href: link({ bucket, prefix: name(prefix) }) });

/** @param {{ user: string, rights: string[] }} who */
const identity = (who) => JSON.stringify([who.user, who.rights]);

/** @param {{ user: string, rights: string[] }} who */
export const isCurrent = (who) => identity(who) === current;

/** Loads a new page, which has none of the data that the earlier user has read or typed. */
export function startAfresh() {
  giveUp(document);
  window.location.reload();
}

/** Asks who the token belongs to, and shows the name. If that is not known, the page offers everything. */
export async function refresh() {
  const user = session.hasToken() ? await session.ask('v1/whoami').catch(() => null) : null;
  if (user) current = identity(user);
  grants = user ? user.rights.map(grantOf) : EVERYTHING;
  box.hidden = !session.hasToken();
  write(userName, user?.user ?? '');
  userName.title = user ? `Permissions: ${user.rights.join(', ') || 'none'}` : '';
  clusterLink.hidden = !may('metrics');
  newKey.hidden = scopes('write').length === 0;
}

logout.addEventListener('click', () => {
  if (!mayDrop(document)) return;
  session.forgetToken();
  startAfresh();
});
