// The forms that create a key, change its expiry, and add to a counter.

import { code, isBucket, link, name } from './address.js';
import { prepareBucket } from './bucket-mode.js';
import { area, button, form, input, labelled, present } from './controls.js';
import { elementInputs } from './element-inputs.js';
import * as elements from './elements.js';
import { wantToken } from './login.js';
import { wrong } from './merging.js';
import { styled } from './plain.js';
import * as session from './session.js';
import * as store from './store.js';
import * as user from './user.js';
import { made, write } from './write.js';

/** @typedef {(place: elements.Place, headers: Record<string, string>) => Promise<unknown>} Create */

const TYPES = { text: 'Text', json: 'JSON', counter: 'Counter', hash: 'Hash', set: 'Set', zset: 'Sorted set', list: 'List', stream: 'Stream' };

/**
 * Returns an input for a time to live.
 * @param {string} id
 * @param {string} placeholder What an empty input means.
 */
export function ttlField(id, placeholder) {
  const field = input({ id, type: 'number', min: '0', step: '1', placeholder });
  return { field, label: labelled('Expires in seconds (0 for never)', field) };
}

/**
 * Returns an input for a 64-bit integer, which one of type `number` would round.
 * @param {string} value
 */
const integerInput = (value) => input({ value, required: true, pattern: '0|-?[1-9][0-9]*', title: 'A whole number' });

/**
 * Returns the inputs for the first content of a key, a function that says what is wrong with them, and one that writes them.
 * @param {string} type
 * @param {HTMLTextAreaElement} text The input for strings, which keeps its text when the type changes.
 * @returns {{ children: HTMLElement[], check?: () => string, create: Create }}
 */
function contentInputs(type, text) {
  if (type in elements.KINDS) {
    const { children, read } = elementInputs(type);
    return { children, create: (place, headers) => elements.change(place, { type, new: read() }, headers) };
  }
  if (type === 'counter') {
    const start = integerInput('0');
    return { children: [styled('div', 'row', labelled('Value', start))], create: (place, headers) => store.add(place, start.value, headers) };
  }
  return {
    children: [labelled('Value', text)],
    check: () => (type === 'json' && wrong(text.value) ? `This is not JSON yet: ${wrong(text.value)}` : ''),
    create: (place, headers) => store.put(place, text.value, { ...headers, 'content-type': type === 'json' ? 'application/json' : 'text/plain; charset=utf-8' }),
  };
}

/**
 * Returns why a new key was not created, or may not have been.
 * @param {any} error
 */
function whyNotCreated(error) {
  if (error.status === 412) return 'This key exists already, and was not changed. Open it to edit it, or choose another name.';
  return `${session.sentence(error)} ${session.isNotApplied(error) ? 'Nothing was saved.' : 'Open the key to see whether it was saved.'}`;
}

/**
 * Returns why the user cannot create a key here, or an empty text.
 * @param {elements.Place} place
 */
function whyNotAt({ bucket, key }) {
  if (!isBucket(bucket)) return 'A bucket name has 1 to 64 letters, digits and _ - . and does not begin with a dot.';
  return user.may('write', bucket, key) ? '' : `You may write only ${user.scopes('write').map(user.describe).join(', and ')}.`;
}

/**
 * Returns the keys among which the user most likely wants a new one.
 * @param {string} bucket
 * @returns {user.Scope}
 */
function likelyScope(bucket) {
  const writable = user.scopes('write');
  return user.may('write', bucket) ? { bucket, prefix: '' } : writable.find((scope) => scope.bucket === bucket) ?? writable[0];
}

/**
 * Shows the form for a new key in `host`. It never overwrites a key. Calls `created` with the address of the new key.
 * @param {HTMLElement} host
 * @param {string} bucketName
 * @param {(address: string) => void} created
 */
export function showCreate(host, bucketName, created) {
  const scope = likelyScope(bucketName || 'default');
  const bucket = input({ id: 'new-bucket', value: scope.bucket, required: true });
  const key = input({ id: 'new-key', value: name(scope.prefix), required: true });
  const type = Object.assign(document.createElement('select'), { id: 'new-type' });
  type.append(...Object.entries(TYPES).map(([value, title]) => new Option(title, value)));
  const ttl = ttlField('new-ttl', 'bucket default');
  const text = area({ id: 'new-value', rows: 5 });
  const problem = Object.assign(styled('p', 'problem'), { role: 'alert' });
  let content = contentInputs(type.value, text);
  const contentHost = made('div', ...content.children);
  type.addEventListener('change', () => {
    content = contentInputs(type.value, text);
    contentHost.replaceChildren(...content.children);
  });

  async function create() {
    const place = { bucket: bucket.value.trim(), key: code(key.value) };
    write(problem, whyNotAt(place) || (content.check?.() ?? ''));
    if (problem.textContent !== '') return false;
    try {
      await prepareBucket(place.bucket, type.value === 'counter' || type.value in elements.KINDS);
      await content.create(place, { 'if-none-match': '*', ...(ttl.field.value && { 'gramme-ttl': String(ttl.field.valueAsNumber) }) });
      // A user who may read only some keys gets the list of those.
      const readable = user.may('read', place.bucket) ? undefined : user.scopes('read').find((one) => one.bucket === place.bucket && place.key.startsWith(one.prefix));
      created(link({ ...place, prefix: name(readable?.prefix ?? '') }));
      return true;
    } catch (error) {
      if (error instanceof session.TokenWanted) wantToken(() => write(problem, 'Nothing was saved yet. Press Create again.'));
      else write(problem, whyNotCreated(error));
      return false;
    }
  }

  const names = styled('div', 'row', labelled('Bucket', bucket), labelled('Key', key), labelled('Type', type), ttl.label);
  host.replaceChildren(form('New key', [names, contentHost, problem], 'Create', create));
  key.focus();
}

/**
 * Shows the form that sets or removes a key's expiry.
 * @param {HTMLElement} host
 * @param {(seconds: number) => Promise<boolean>} expire 0 removes the expiry.
 */
export function showExpiry(host, expire) {
  const seconds = input({ type: 'number', min: '1', step: '1', required: true });
  const remove = button('Never expire', async () => await expire(0) && host.replaceChildren());
  present(host, form('Expiry', [styled('div', 'row', labelled('Expires in seconds', seconds))], 'Save', () => expire(seconds.valueAsNumber), remove));
}

/**
 * Shows the form that adds to a counter.
 * @param {HTMLElement} host
 * @param {(amount: string) => Promise<boolean>} add
 */
export function showIncrement(host, add) {
  const amount = integerInput('1');
  present(host, form('Increment', [styled('div', 'row', labelled('Amount, which may be negative', amount))], 'Add', () => add(amount.value)));
}
