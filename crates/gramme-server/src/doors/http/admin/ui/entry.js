// The open key: its versions side by side, and what a person can do about them.

import { link, name } from './address.js';
import * as attributes from './attributes.js';
import { prepareBucket } from './bucket-mode.js';
import { Viewer } from './collection.js';
import { button } from './controls.js';
import { draftsIn, mayDrop } from './drafts.js';
import { editor } from './editor.js';
import * as elements from './elements.js';
import * as follow from './follow.js';
import { showExpiry, showIncrement } from './forms.js';
import { wantToken } from './login.js';
import { draft as draftOf, proposal } from './merging.js';
import { isFailure, offer, say } from './note.js';
import { named, shown, styled } from './plain.js';
import * as session from './session.js';
import { NAMES, show } from './shapes.js';
import * as store from './store.js';
import * as user from './user.js';
import { forms } from './value.js';
import { bytes } from './model.js';
import { byId, made, write } from './write.js';
import { why } from './why.js';

let place = null;
let seen = null;
let cluster = { nodes: new Map() };
let merging = null;
let form = '';
let isLong = false;
let isWriting = false;
let mode = null;
let viewer = null;
let written = () => {};

/** The ids of the parts of the open key, from top to bottom. */
const PARTS = ['entry-summary', 'entry-actions', 'entry-form', 'versions', 'elements', 'rest', 'editing', 'why'];

const host = () => byId('entry');
const mayWrite = () => user.may('write', place.bucket, place.key);
const day = (iso) => {
  const time = made('time', new Date(iso).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'medium' }));
  time.dateTime = iso;
  return time;
};

/** Calls `listener` after each change that this file makes to a key. */
export const onWritten = (listener) => { written = listener; };

export const TYPES = { zset: 'sorted set' };
/** A collection comes as a summary. If the page wrote that back, it would become a string. */
const isCollection = (at) => at === 0 && seen.type !== null;
const strings = () => seen.versions.filter((_, at) => !isCollection(at));

/** Says where a version was written. Regions do not tell each other their members, and a region's id is that of one of its nodes. */
function origin(id) {
  const { nodes, regions } = cluster;
  if (nodes.has(id)) return nodes.get(id);
  if (regions === undefined) return `another region or a former member (node ${id})`;
  if (regions.length === 0) return `a former member, or another cluster (node ${id})`;
  const known = regions.find((region) => region.id === id);
  return `${known ? `region ${known.name}` : `probably region ${regions.map((region) => region.name).join(' or ')}`} (node ${id})`;
}

function factsOf(version, at) {
  const facts = [
    ['Written', version.time ? day(version.time) : 'not recorded'],
    ['At', shown(origin(version.node))],
    ['Size', bytes(isCollection(at) ? seen.summary.bytes : version.size)],
    ['Type', shown(isCollection(at) ? TYPES[seen.type] || seen.type : version.content_type || 'string')],
    ['Expires', version.expires ? day(version.expires) : 'never'],
    ...Object.entries(version.meta).map(([title, text]) => [named(title), shown(text)]),
    ...(isCollection(at) ? seen.summary.groups ?? [] : []).map((group) => [
      named(`Group ${group.name}`),
      `consumers: ${group.consumers}, pending: ${group.pending}, delivered up to ${group.last_delivered_id}`,
    ]),
  ];
  return styled('dl', 'facts', ...facts.map(([title, value]) => made('div', made('dt', title), made('dd', value))));
}

function versionOf(version, at, element) {
  const { length } = seen.versions;
  const article = styled('article', 'version');
  if (length > 1) article.append(made('h3', `Version ${at + 1}`, styled('span', 'quiet', at === 0 ? ' newest' : '')));
  article.append(factsOf(version, at), element);
  if (mayWrite() && seen.canChoose && !isCollection(at)) article.append(button('Keep this one', () => keep(version, at), ''));
  return article;
}

/** Draws the values again, in the form that the person has chosen. */
function drawVersions() {
  const { elements: values, isCut } = show(strings(), form, isLong);
  if (isCollection(0)) values.unshift('');
  const rest = button('Show more of it', () => {
    isLong = true;
    drawVersions();
  });
  byId('versions').replaceChildren(...seen.versions.map((version, at) => versionOf(version, at, values[at])));
  byId('rest').replaceChildren(...(isCut ? ['This is the beginning. ', isLong ? 'gramme get prints all of it.' : rest] : []));
}

function chooser() {
  const fitting = [...new Set(strings().flatMap(forms))];
  if (!fitting.includes(form)) [form] = fitting;
  const select = made('select', ...fitting.map((one) => new Option(NAMES[one], one, false, one === form)));
  select.id = 'form';
  select.addEventListener('change', () => {
    form = select.value;
    drawVersions();
  });
  return made('label', 'Show as ', select);
}

/** Returns in a sentence how many versions there are, and why. */
function summary() {
  const { versions, deletes, shown: visible } = seen;
  if (versions.length === 0) return deletes.length > 0 ? 'This key has no value: it was deleted or has expired.' : 'This key was never written.';
  if (visible > 1) return `${versions.length} versions were written without knowing of each other. What differs is marked.`;
  if (visible === 0) return 'Readers get no value: this bucket shows what was written last, and that was a delete.';
  if (versions.length > 1) return 'Readers get version 1: this bucket shows what was written last. The next write removes the others.';
  return deletes.length > 0 ? 'Somebody deleted an earlier version at the same time as this one was written.' : '';
}

/** Returns the start for editing what readers get, or `null` if that is a conflict, a collection, or not text. */
function editable() {
  const [version] = seen.versions;
  if (version === undefined) return draftOf(undefined);
  return seen.shown === 1 && !isCollection(0) ? draftOf(version) : null;
}

/** Returns the start for merging the versions, or `null` if there is only one, or one is a collection or not text. */
const mergeable = () => (seen.versions.length > 1 && !isCollection(0) ? proposal(seen.versions) : null);

/** Returns how a person's draft goes on, now that the key has been read again. */
function resumed(draft) {
  const typed = { text: draft.text, ttl: draft.ttl, isEdited: draft.isEdited };
  const plain = { ...draft, choices: [], isEdit: true, obstacle: '' };
  // The draft of a key that is gone keeps its type, its metadata and its expiry.
  if (seen.shown === 0) return plain;
  const start = editable() || mergeable();
  const what = isCollection(0) ? `a ${TYPES[seen.type] || seen.type}` : 'a value that cannot be edited as text';
  const obstacle = `The key now holds ${what}, so your text cannot be saved. Copy what you need.`;
  return start ? { ...start, ...typed } : { ...plain, obstacle };
}

/** Returns the controls for what can be done with the key. */
function actions() {
  const [showAs, again] = [strings().length > 0 && chooser(), button('Read again', () => load(''))];
  if (!mayWrite()) return [showAs, again, styled('span', 'quiet', 'You may read this key, but not change it.')].filter(Boolean);
  const begin = (start) => () => mayDrop(byId('editing')) && merge(start());
  const isCounter = mode === 'lww' && seen.shown === 1 && /^(0|-?[1-9]\d{0,18})$/.test(seen.versions[0].text);
  return [
    showAs,
    mergeable() !== null && button('Merge', begin(mergeable), ''),
    editable() !== null && button(seen.shown === 0 ? 'Write a value' : 'Edit', begin(editable), ''),
    isCounter && button('Increment', () => showIncrement(byId('entry-form'), increment)),
    seen.shown === 1 && button('Set expiry', () => showExpiry(byId('entry-form'), expire)),
    again,
    seen.shown > 0 && button('Delete', remove, 'danger'),
  ].filter(Boolean);
}

/** Draws the key. Controls and forms stay in place, so that they remain usable while the key keeps changing. */
function draw() {
  if (!byId('versions')) byId('entry-body').append(...PARTS.map((id) => Object.assign(made('div'), { id })));
  write(byId('entry-summary'), summary());
  const bar = styled('p', 'row', ...actions());
  if (bar.textContent !== byId('entry-actions').textContent) byId('entry-actions').replaceChildren(bar);
  if (seen.type !== (viewer?.type ?? null)) {
    viewer = seen.type && new Viewer(place, seen.type, changeElement);
    byId('elements').replaceChildren(...draftsIn(byId('elements')), viewer?.host ?? '');
  }
  byId('editing').replaceChildren();
  drawVersions();
}

function merge(proposed) {
  const close = () => {
    merging = null;
    byId('editing').replaceChildren();
    follow.start(place, seen, changed);
  };
  merging = proposed;
  byId('editing').replaceChildren(editor(proposed, {
    save: (text, ttl) => replace({ ...merging, ttl, bytes: new TextEncoder().encode(text) }, proposed.isEdit ? 'Saved.' : 'Saved: this is the only version now.'),
    addSibling: mode === 'siblings' && proposed.isEdit && seen.shown > 0 && ((text, ttl) => (
      change((asked) => store.addSibling(asked, seen, { ...merging, ttl, bytes: new TextEncoder().encode(text) }), 'Added as another version.', 'added'))),
    cancel: close,
  }));
  byId('merged').focus();
}

function keep(version, at) {
  const others = seen.versions.length === 2 ? 'other version' : `${seen.versions.length - 1} other versions`;
  const question = seen.versions.length === 1 ? 'Bring this value back?' : `Keep version ${at + 1}, and remove the ${others}?`;
  if (!window.confirm(question)) return;
  const value = { attributes: attributes.of(version), expires: version.expires, bytes: store.bytesOf(version) };
  replace(value, `Kept: version ${at + 1} is the only one now.`);
}

function remove() {
  const what = seen.shown > 1 ? `all ${seen.shown} versions of ` : '';
  if (!window.confirm(`Delete ${what}${name(place.key)} from ${place.bucket}? This cannot be undone.`)) return;
  const insist = button('Delete it anyway', () => send());
  const send = (expected) => change((asked) => store.remove(asked, expected), 'Deleted.', 'deleted', { insist });
  send(seen);
}

function expire(seconds) {
  const send = async (expected) => {
    const insist = button('Save anyway', () => send());
    const isSaved = await change((asked) => store.expire(asked, seconds, expected), 'Saved.', 'saved', { insist, keepsDraft: true });
    if (isSaved) byId('entry-form')?.replaceChildren();
    return isSaved;
  };
  return send(seen);
}

const increment = (amount) => change((asked) => store.add(asked, amount), `Added ${amount}.`, 'added', { keepsDraft: true });
const changeElement = (wanted, done, verb) => change((asked) => elements.change(asked, wanted), done, verb, { keepsDraft: true });

/** Writes a value in the place of the versions that the person saw. */
const replace = (value, done) => change(async (asked) => {
  const expected = seen;
  if (expected.versions.length === 0) await prepareBucket(asked.bucket, false);
  return store.replace(asked, expected, value);
}, done, 'saved');

/**
 * Sends a write for the open key, shows the result, and returns whether it succeeded. `verb` says what the write does, for the message if it
 * fails. If the key has changed, the person is offered the button `insist`: a busy key never holds still. Success closes the editor, unless
 * the write `keepsDraft`.
 */
async function change(send, done, verb, { insist, keepsDraft = false } = {}) {
  if (isWriting) return false;
  isWriting = true;
  const asked = place;
  try {
    const context = await send(asked);
    written();
    // The person may have opened another key meanwhile.
    if (place !== asked) return true;
    if (!keepsDraft) {
      merging = null;
      byId('editing').replaceChildren();
    }
    const isRead = await load(done, { kind: 'success', min: context });
    if (isRead && done === 'Deleted.' && seen.shown > 0) say('Deleted. Another version came at the same moment, and is kept.');
    else if (isRead && verb === 'saved' && seen.versions.length > 1) say('Saved. Another version came at the same moment, and both are kept.');
    return true;
  } catch (error) {
    if (place === asked) await refused(error, verb, insist);
    else reportLate(asked, whyFailed(error, verb));
    return false;
  } finally {
    isWriting = false;
  }
}

/** Returns why a write failed, and whether it may have been applied. */
function whyFailed(error, verb) {
  if (error instanceof session.TokenWanted) return `Nothing was ${verb}, because the node did not accept the token.`;
  if (error instanceof store.Expired) return `Nothing was ${verb}, because the value has expired meanwhile.`;
  if (error.type === 'urn:gramme:problem:element_exists') return `Nothing was ${verb}, because an element with this name exists.`;
  if (error.status === 412) return `Nothing was ${verb}, because the key has changed meanwhile.`;
  return `${session.sentence(error)} ${session.isNotApplied(error) ? `Nothing was ${verb}.` : `Read again to see whether it was ${verb}.`}`;
}

/** Says why a write failed. If the key has changed, shows it anew. */
async function refused(error, verb, insist) {
  const reason = whyFailed(error, verb);
  say(reason, 'failure');
  if (error instanceof session.TokenWanted) {
    wantToken(() => load(`${reason} Try again.`, { kind: 'failure' }));
  } else if (error instanceof store.Expired) {
    await load(`${reason}${merging ? ' Give it a new expiry, and save again.' : ''}`, { kind: 'failure' });
  } else if (error.status === 412) {
    if (!await load(reason, { kind: 'failure' })) return;
    const advice = merging?.obstacle ? '' : ' Take what you need into your text, and save again.';
    say(`${reason} ${merging ? `What it has now is shown above.${advice}` : 'This is what it has now.'}`, 'failure');
    if (insist && seen.shown > 0) offer(insist);
  }
}

/** Reports a write that failed after the person had closed its key. */
function reportLate({ bucket, key }, reason) {
  const line = made('p', named(`${name(key)} in ${bucket}`), `: ${reason} `, button('Dismiss', () => line.remove()));
  byId('late-failures').append(line);
  line.scrollIntoView({ block: 'nearest' });
}

/** Shows a change that somebody else has made. While a person merges, the versions stay, so that a save replaces only what they saw. */
async function changed(context) {
  if (isWriting) return;
  if (merging === null) {
    await load('', { min: context, isUnasked: true });
  } else {
    follow.stop();
    if (!isFailure()) say('The key has changed meanwhile. Read again to see how; your text stays.');
  }
}

/** Draws the key anew, and gives the focus back to the control that had it. */
function redraw() {
  const { id, textContent } = document.activeElement;
  const hadFocus = byId('entry-body').contains(document.activeElement);
  draw();
  if (!hadFocus || byId('entry-body').contains(document.activeElement)) return;
  const same = [...byId('entry-body').querySelectorAll('button, select, input')].filter((one) => (id ? one.id === id : one.textContent === textContent));
  (same.length === 1 ? same[0] : byId('entry-title')).focus({ preventScroll: true });
}

async function showWhy(of, asked) {
  try {
    const { homes } = await store.homes(asked);
    if (seen === of) byId('why').replaceChildren(...why(of, homes, cluster.nodes));
  } catch (error) {
    if (seen === of) byId('why').replaceChildren(made('p', session.sentence(error)));
  }
}

/**
 * Reads the open key and shows it, with a note of some `kind` about what has happened. With `min`, the answer has seen that context. A
 * person who is merging keeps their text. `isUnasked` says that the person did not ask for it; the note of a failure then stays. Returns
 * whether the key could be read.
 */
async function load(note, { kind, min, isUnasked = false } = {}) {
  const [asked, before] = [place, seen];
  try {
    const [read, known, bucketMode] = await Promise.all([
      store.read(asked, min),
      isUnasked ? cluster : store.cluster(),
      isUnasked ? mode : store.mode(asked.bucket),
      isUnasked || user.refresh(),
    ]);
    if (place !== asked || (isUnasked && (merging !== null || isWriting || seen !== before))) return false;
    seen = { ...read, cost: { bytes: 0, searchMs: 0 }, versions: read.versions.map((version) => ({ ...version, size: store.bytesOf(version).length })) };
    [cluster, mode] = [known, bucketMode];
    const isEdited = merging && draftsIn(byId('editing')).length > 0;
    const draft = merging && { ...merging, text: byId('merged').value, ttl: byId('ttl')?.value, isEdited };
    redraw();
    if (draft) merge(resumed(draft));
    if (!isUnasked || !isFailure()) say(note, kind);
    const [drawn, began] = [seen, performance.now()];
    showWhy(drawn, asked);
    await viewer?.refresh(read.context);
    if (seen !== drawn) return place === asked;
    const pageBytes = JSON.stringify(viewer?.page ?? '').length;
    seen.cost = { bytes: seen.versions.reduce((sum, { size }) => sum + size, pageBytes), searchMs: viewer?.search.value ? performance.now() - began : 0 };
    follow.start(asked, seen, changed);
    return true;
  } catch (error) {
    if (place !== asked) return false;
    if (error instanceof session.TokenWanted) wantToken(() => load(note, { kind, min }));
    else say(`${note} ${session.sentence(error)}`.trim(), kind === 'success' ? 'neutral' : 'failure');
    return false;
  }
}

/** Opens a key, or closes the open one if the place names none. */
export function open(next) {
  const isSame = place !== null && next.bucket === place.bucket && next.key === place.key;
  host().hidden = next.key === '';
  byId('back').href = link({ ...next, key: '' });
  if (isSame) return;
  follow.stop();
  place = next.key === '' ? null : next;
  seen = null;
  merging = null;
  form = '';
  isLong = false;
  mode = null;
  viewer = null;
  byId('entry-body').replaceChildren();
  say('');
  if (place === null) return;
  byId('entry-title').replaceChildren(named(name(next.key)));
  byId('entry-title').focus();
  say('Asking the node …');
  load('');
}
