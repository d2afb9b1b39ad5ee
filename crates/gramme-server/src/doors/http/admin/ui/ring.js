// Draws the ring: outside the partitions, coloured by how many of their copies are available, and inside the nodes by zone.

import { byName, count, percent } from './model.js';
import { element } from './svg.js';
import { made, write } from './write.js';

/** The states in which a node counts towards quorums, as in the verdict. */
const SERVING = ['up', 'filling', 'catching up', 'slow', 'disk stalls', 'suspect', 'full'];
const COPIES = [['all', 'All copies available'], ['some', 'Lack a copy, have a quorum'], ['few', 'No quorum']];

const point = (radius, turn) => {
  const angle = (turn - 0.25) * 2 * Math.PI;
  return `${(radius * Math.cos(angle)).toFixed(3)} ${(radius * Math.sin(angle)).toFixed(3)}`;
};

/** Returns the outline of a piece of a ring, between two radii and two turns from 0 to 1. */
export function piece(inner, outer, from, to) {
  // An arc cannot end where it begins, so a whole circle is drawn a little short.
  const end = Math.min(to, from + 0.99999);
  const large = end - from > 0.5 ? 1 : 0;
  return `M${point(outer, from)}A${outer} ${outer} 0 ${large} 1 ${point(outer, end)}`
    + `L${point(inner, end)}A${inner} ${inner} 0 ${large} 0 ${point(inner, from)}Z`;
}

/** Returns the members by zone, in the order of the inner rings, each with the turns that its share takes. */
export function shares(ring) {
  const slots = ring.n * ring.partitions;
  let from = 0;
  return ring.members
    .map((member, index) => ({ ...member, index }))
    .sort((a, b) => byName(a.zone, b.zone) || byName(a.name, b.name))
    .map((member) => {
      const to = from + member.slots / slots;
      const placed = { ...member, share: member.slots / slots, from, to };
      from = to;
      return placed;
    });
}

/** Returns the zones, each with the turns that its members take together. */
export function zones(members) {
  const all = [];
  for (const member of members) {
    const last = all[all.length - 1];
    if (last && last.name === member.zone) last.to = member.to;
    else all.push({ name: member.zone, from: member.from, to: member.to });
  }
  return all;
}

/** Returns the outline of the partitions whose flag is set, with neighbours joined. */
function band(inner, outer, flags) {
  let outline = '';
  let from = flags.indexOf(true);
  while (from >= 0) {
    const end = flags.indexOf(false, from);
    const to = end < 0 ? flags.length : end;
    outline += piece(inner, outer, from / flags.length, to / flags.length);
    from = flags.indexOf(true, to);
  }
  return outline;
}

/** Returns for each partition whether `all` of its copies are available, `some` that make a quorum, or too `few`. */
function copies(ring, nodes) {
  const isOnlyPeer = ({ state, described }) => state === 'no answer' && described.connected && described.health === 'up';
  const live = new Set(nodes.filter((node) => SERVING.includes(node.state) || isOnlyPeer(node)).map((node) => node.described.id));
  return ring.homes.map((homes) => {
    const available = homes.filter((home) => live.has(ring.members[home].id)).length;
    return available === homes.length ? 'all' : 2 * available > homes.length ? 'some' : 'few';
  });
}

/** Returns the text about a member. */
export function words(member) {
  const fair = `${Math.round(member.fair * 10) / 10} would be fair`;
  return `${member.name}: ${percent(member.share)}, home of ${member.slots} partitions (${fair} by weight ${member.weight}), zone ${member.zone || 'none'}`;
}

/** Returns a name that follows the ring at a radius, or nothing if its piece has no room for it. */
function label(radius, { name, from, to }) {
  const room = Math.min(Math.floor(((to - from) * 2 * Math.PI * radius) / 5.5), 10);
  if (room < Math.min(name.length, 8)) return [];
  const middle = (from + to) / 2;
  const degrees = middle * 360 + (middle > 0.25 && middle < 0.75 ? 180 : 0);
  const text = name.length > room ? `…${name.slice(1 - room)}` : name;
  return [element('text', { transform: `translate(${point(radius, middle)}) rotate(${degrees})` }, text)];
}

/**
 * Draws the ring and its legend, and returns a function that colours them by the nodes' states. Calls `say` with the text about the
 * member to which the reader points.
 */
export function draw(svg, legend, ring, say) {
  const members = shares(ring);
  const idle = 'Outside: the partitions. Inside: the nodes. Point at a node to see its partitions.';
  const bands = COPIES.map(([kind]) => element('path', { 'data-copies': kind }));
  const homes = element('path', { class: 'homes' });
  const total = element('text', { y: -6, class: 'total' });
  const caption = element('text', { y: 11, class: 'caption' });
  svg.replaceChildren(...bands, homes, total, caption);
  const look = (member) => {
    homes.setAttribute('d', member ? band(81, 85, ring.homes.map((all) => all.includes(member.index))) : '');
    say(member ? words(member) : idle);
  };
  for (const member of members) {
    const group = element('g', { tabindex: 0, role: 'img', 'aria-label': words(member), class: 'member', 'data-name': member.name });
    group.append(element('path', { d: piece(62, 80, member.from, member.to) }), ...label(71, member));
    for (const event of ['mouseenter', 'focus']) group.addEventListener(event, () => look(member));
    for (const event of ['mouseleave', 'blur']) group.addEventListener(event, () => look(null));
    svg.append(group);
  }
  const allZones = zones(members);
  if (allZones.length > 1 && allZones.length < members.length) {
    for (const zone of allZones.filter(({ from, to }) => to - from > 0.02)) {
      svg.append(element('path', { d: piece(58, 58, zone.from + 0.008, zone.to - 0.008), class: 'zone' }), ...label(50, zone));
    }
  }
  legend.replaceChildren(...COPIES.map(([kind, title]) => {
    const line = made('div', made('dt', title), made('dd'));
    line.dataset.copies = kind;
    return line;
  }));
  look(null);
  return (nodes) => {
    const colours = new Map(nodes.map((node) => [node.name, node.colour]));
    for (const group of svg.querySelectorAll('.member')) group.dataset.state = colours.get(group.dataset.name) || '';
    const kinds = copies(ring, nodes);
    const [all, some, few] = COPIES.map(([kind], i) => {
      const flags = kinds.map((one) => one === kind);
      const number = flags.filter(Boolean).length;
      bands[i].setAttribute('d', band(86, 102, flags));
      write(legend.children[i].lastChild, count(number));
      return number;
    });
    write(total, count(few || some || all));
    write(caption, few ? 'have no quorum' : some ? 'lack a copy' : 'fully replicated');
  };
}
