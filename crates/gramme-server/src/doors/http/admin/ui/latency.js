// Shows the latency of the last five minutes. The nodes' histograms only grow, so the page shows the difference of two
// looks. If a node restarts, its histogram starts at zero, and the page takes it as it is. The figures compare with what
// a node had counted five minutes ago, which it tells. The lines are made of the page's own looks. For the time before those,
// the nodes tell theirs, which are ten seconds apart.

import { at, count, micros } from './model.js';

const NS = 'http://www.w3.org/2000/svg';
const WINDOW_MS = 300000;
const STEP_MS = 10000;
export const OPERATIONS = ['get', 'put'];
export const QUANTILES = [['p50', 0.5], ['p99', 0.99], ['p99.9', 0.999]];

const total = (pairs) => pairs.reduce((sum, [, n]) => sum + n, 0);

/** Returns what a histogram has counted between two looks: a map from a bucket's bound to its count. */
export function grown(before, now) {
  const restarted = !before || total(now) < total(before);
  const earlier = new Map(restarted ? [] : before);
  const grew = now.map(([bound, n]) => [bound, n - (earlier.get(bound) || 0)]);
  return new Map(grew.filter(([, n]) => n > 0));
}

/** Returns the sum of histograms. */
export function merged(histograms) {
  const all = new Map();
  for (const histogram of histograms) {
    for (const [bound, n] of histogram) all.set(bound, (all.get(bound) || 0) + n);
  }
  return all;
}

/** Returns the upper bound of the bucket that holds a quantile, or `undefined` if nothing was counted. */
export function quantile(histogram, q) {
  const bounds = [...histogram].sort((a, b) => a[0] - b[0]);
  let rank = Math.ceil(total(bounds) * q);
  for (const [bound, n] of bounds) {
    rank -= n;
    if (rank <= 0) return bound;
  }
  return undefined;
}

/** The looks of the last five minutes. */
export class History {
  constructor() {
    this.last = new Map();
    this.looks = [];
    this.recent = {};
  }

  /** Returns whether the page has not looked lately: it was just opened, was hidden, or showed data. */
  hasGap(now) {
    return this.looks.length === 0 || now - this.looks[this.looks.length - 1].now > STEP_MS;
  }

  /** Begins anew with the looks of the nodes. Each node looks at other moments, so those of the same ten seconds become one. */
  recall(nodes, now) {
    const steps = new Map();
    for (const { looks } of nodes) {
      looks.forEach((look, i) => {
        const step = Math.ceil(look.ms_ago / STEP_MS);
        steps.set(step, [...(steps.get(step) || []), [looks[Math.max(i - 1, 0)], look]]);
      });
    }
    this.last.clear();
    this.looks = [...steps].sort(([a], [b]) => b - a).map(([, pairs]) => {
      const look = { now: now - pairs.reduce((sum, [, after]) => sum + after.ms_ago, 0) / pairs.length };
      for (const operation of OPERATIONS) {
        look[operation] = merged(pairs.map(([before, after]) => grown(before[operation], after[operation])));
      }
      return look;
    });
  }

  /** Adds an overview. `now` is in milliseconds. */
  add(overview, now) {
    const look = { now };
    for (const operation of OPERATIONS) look[operation] = [];
    for (const node of overview.nodes) {
      for (const operation of OPERATIONS) {
        const counts = at(node, `says.latency.${operation}`);
        if (!counts) continue;
        const key = `${operation} ${node.name}`;
        // The first look at a node has only counts from before the page was opened.
        if (this.last.has(key)) look[operation].push(grown(this.last.get(key), counts));
        this.last.set(key, counts);
      }
    }
    for (const operation of OPERATIONS) look[operation] = merged(look[operation]);
    for (const operation of OPERATIONS) {
      const told = overview.nodes.filter((node) => at(node, `says.latency.before.${operation}`));
      const grew = (node) => grown(at(node, `says.latency.before.${operation}`), at(node, `says.latency.${operation}`));
      this.recent[operation] = told.length > 0 ? merged(told.map(grew)) : undefined;
    }
    this.looks.push(look);
    this.looks = this.looks.filter((old) => now - old.now <= WINDOW_MS);
  }

  /** Returns a quantile of each look as pairs: its place in the window, from 0 to 1, and its microseconds. */
  points(operation, q, now) {
    const points = this.looks.map((look) => [1 - (now - look.now) / WINDOW_MS, quantile(look[operation], q)]);
    return points.filter(([, us]) => us !== undefined);
  }

  /** Returns what the nodes have counted in the window, or the sum of all looks if they do not tell. */
  all(operation) {
    return this.recent[operation] || merged(this.looks.map((look) => look[operation]));
  }

  /** Returns the operations per second over the latest looks. */
  rate(operation) {
    const newest = this.looks[this.looks.length - 1];
    const recent = this.looks.slice(Math.max(0, this.looks.findIndex((look) => newest.now - look.now < STEP_MS) - 1));
    if (recent.length < 2) return undefined;
    const seconds = (recent[recent.length - 1].now - recent[0].now) / 1000;
    const done = recent.slice(1).reduce((sum, look) => sum + total([...look[operation]]), 0);
    return seconds > 0 ? done / seconds : undefined;
  }
}

const WIDTH = 300;
const HEIGHT = 74;

/** Returns the place of a duration in the chart. The scale is logarithmic, from 100 microseconds to 10 seconds. */
export function height(us) {
  const share = (Math.log10(Math.max(us, 100)) - 2) / 5;
  return HEIGHT - 4 - Math.min(share, 1) * (HEIGHT - 8);
}

/** Returns the line through points. It breaks where nothing was measured for 25 seconds. */
export function path(points) {
  let before = -1;
  return points.map(([x, us]) => {
    const step = x - before > (2.5 * STEP_MS) / WINDOW_MS ? 'M' : 'L';
    before = x;
    // A point that stands alone needs a length to be seen.
    return `${step}${(x * WIDTH).toFixed(1)} ${height(us).toFixed(1)}${step === 'M' ? 'm-2 0h2' : ''}`;
  }).join('');
}

function element(name, attributes, text) {
  const made = document.createElementNS(NS, name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  if (text !== undefined) made.textContent = text;
  return made;
}

function add(parent, name, className, text) {
  const made = parent.appendChild(document.createElement(name));
  if (className) made.className = className;
  if (text !== undefined) made.textContent = text;
  return made;
}

/** Builds the charts once, and returns a function that redraws them. */
export function mount(host) {
  const charts = OPERATIONS.map((operation) => {
    const box = add(host, 'div', 'chart');
    const head = add(box, 'p', 'chart-head');
    add(head, 'strong', '', operation);
    const rate = add(head, 'span', 'quiet');
    const values = QUANTILES.map(([name], i) => {
      const value = add(head, 'span', `line-${i} value`);
      add(value, 'span', 'quiet', name);
      return add(value, 'b', '', '–');
    });
    const svg = box.appendChild(element('svg', {
      viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: 'img', 'aria-label': `${operation} latency over five minutes`,
    }));
    for (const [us, label] of [[1000, '1 ms'], [10000, '10 ms'], [100000, '100 ms'], [1000000, '1 s']]) {
      const y = height(us);
      svg.append(element('line', { x1: 0, x2: WIDTH, y1: y, y2: y, class: 'grid' }));
      svg.append(element('text', { x: 2, y: y - 2 }, label));
    }
    const lines = QUANTILES.map((_, i) => svg.appendChild(element('path', { class: `line-${i}` })));
    return { operation, rate, values, lines };
  });
  return (history, now) => {
    for (const { operation, rate, values, lines } of charts) {
      const all = history.all(operation);
      const perSecond = history.rate(operation);
      rate.textContent = perSecond === undefined ? '' : `${count(perSecond)}/s`;
      QUANTILES.forEach(([, q], i) => {
        values[i].textContent = micros(quantile(all, q));
        lines[i].setAttribute('d', path(history.points(operation, q, now)));
      });
    }
  };
}
