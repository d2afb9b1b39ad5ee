// Shows the latency of the last five minutes. The nodes' histograms only grow, so the page shows the difference of two
// looks. If a node restarts, its histogram starts at zero, and the page takes it as it is. The figures compare with what
// a node had counted five minutes ago, which it tells. The lines are made of the page's own looks. For the time before those,
// the nodes tell theirs, which are ten seconds apart.

import * as chart from './chart.js';
import { at, micros } from './model.js';

const { WINDOW_MS } = chart;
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

  /** Returns a quantile of each look as pairs: its age in milliseconds, and its microseconds. */
  points(operation, q, now) {
    const points = this.looks.map((look) => [now - look.now, quantile(look[operation], q)]);
    return points.filter(([, us]) => us !== undefined);
  }

  /** Returns what the nodes have counted in the window, or the sum of all looks if they do not tell. */
  all(operation) {
    return this.recent[operation] || merged(this.looks.map((look) => look[operation]));
  }
}

const TITLES = { get: 'Read latency', put: 'Write latency' };
const TICKS = [[100, '0.1 ms'], [1000, '1 ms'], [1e4, '10 ms'], [1e5, '100 ms'], [1e6, '1 s'], [1e7, '10 s']];

/** Returns the height of a duration in the chart, from 0 to 1. The scale is logarithmic, from 100 microseconds to 10 seconds. */
const height = (us) => Math.min((Math.log10(Math.max(us, 100)) - 2) / 5, 1);

/** Builds the charts once, and returns a function that redraws them. The legends have the quantiles of all five minutes. */
export function mount(host) {
  const series = QUANTILES.map(([name], i) => [name, `line-${i}`]);
  const charts = OPERATIONS.map((operation) => [operation, chart.mount(host, TITLES[operation], series, 'Over all five minutes')]);
  return (history, now) => {
    for (const [operation, draw] of charts) {
      draw(TICKS.map(([us, label]) => [height(us), label]), QUANTILES.map(([, q]) => ({
        value: micros(quantile(history.all(operation), q)),
        points: history.points(operation, q, now).map(([age, us]) => [age, height(us), micros(us)]),
      })));
    }
  };
}
