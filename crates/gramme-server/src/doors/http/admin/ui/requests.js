// The chart of requests and failures per second. Nodes report totals since their start, so a rate is the difference of two reports.

import * as chart from './chart.js';
import { at, count, rate } from './model.js';

const BIN_MS = 4000;

/** @typedef {{ total: number, failed: number }} Counts */
/** @typedef {Counts & { from: number, to: number }} Interval A node's rates per second between two of the page's times. */

/**
 * @param {Counts} before
 * @param {Counts} after
 * @param {number} ms The time between the two, by the node's clock.
 * @returns {Counts}
 */
const perSecond = (before, after, ms) => ({
  total: (Math.max(after.total - before.total, 0) * 1000) / ms,
  failed: (Math.max(after.failed - before.failed, 0) * 1000) / ms,
});

/** The request rates of all nodes in the last five minutes. */
export class Rates {
  /** @type {Map<string, Interval[]>} */
  intervals = new Map();

  /** @type {Map<string, Counts & { uptime: number, now: number }>} */
  latest = new Map();

  /**
   * Starts over with the history that the nodes keep.
   * @param {{ name: string, looks: { ms_ago: number, requests: Counts }[] }[]} nodes
   * @param {number} now
   */
  recall(nodes, now) {
    this.latest.clear();
    this.intervals = new Map(nodes.map(({ name, looks }) => [name, looks.slice(1).flatMap((after, i) => {
      const before = looks[i];
      const ms = before.ms_ago - after.ms_ago;
      if (ms <= 0) return [];
      return [{ from: now - before.ms_ago, to: now - after.ms_ago, ...perSecond(before.requests, after.requests, ms) }];
    })]));
  }

  /**
   * @param {{ nodes: { name: string }[] }} overview
   * @param {number} now
   */
  add(overview, now) {
    for (const node of overview.nodes) {
      const [counts, uptime] = [at(node, 'says.latency.requests'), at(node, 'says.node.uptime_ms')];
      const before = this.latest.get(node.name);
      // A node that does not answer has no counts, and a cached overview has no new ones.
      if (!counts || before?.uptime === uptime) continue;
      this.latest.set(node.name, { ...counts, uptime, now });
      if (!before || uptime < before.uptime) continue;
      const kept = (this.intervals.get(node.name) ?? []).filter(({ to }) => now - to <= chart.WINDOW_MS);
      this.intervals.set(node.name, [...kept, { from: before.now, to: now, ...perSecond(before, counts, uptime - before.uptime) }]);
    }
  }

  /**
   * Returns the sum of the nodes' mean rates between two times, or `undefined` if no node has reported on that period.
   * @param {number} from
   * @param {number} to
   */
  between(from, to) {
    /** @type {Counts | undefined} */
    let sum;
    for (const intervals of this.intervals.values()) {
      let [ms, total, failed] = [0, 0, 0];
      for (const interval of intervals) {
        const overlap = Math.max(Math.min(to, interval.to) - Math.max(from, interval.from), 0);
        ms += overlap;
        total += overlap * interval.total;
        failed += overlap * interval.failed;
      }
      if (ms > 0) sum = { total: (sum?.total ?? 0) + total / ms, failed: (sum?.failed ?? 0) + failed / ms };
    }
    return sum;
  }
}

/**
 * Returns a round number for the top of the axis, whose half is a whole number too.
 * @param {number} highest
 */
function axisTop(highest) {
  const power = 10 ** Math.floor(Math.log10(Math.max(highest, 1)));
  return ([2, 4, 6].find((step) => step * power >= highest) ?? 10) * power;
}

/**
 * Adds the chart to `host`, and returns the function that draws it.
 * @param {HTMLElement} host
 */
export function mount(host) {
  const draw = chart.mount(host, 'Requests and failures per second', [['requests', 'requests'], ['failed', 'failed']], `In the last ${BIN_MS / 1000} seconds`);
  /**
   * @param {Rates} rates
   * @param {number} now
   */
  return (rates, now) => {
    // Bins end at fixed times, so that the line keeps its shape as it moves.
    const ends = Array.from({ length: chart.WINDOW_MS / BIN_MS }, (_, i) => now - (now % BIN_MS) - i * BIN_MS).reverse();
    const bins = [...ends, now].flatMap((end) => {
      const counts = rates.between(end - BIN_MS, end);
      return counts ? [{ age: now - end, ...counts }] : [];
    });
    const top = axisTop(Math.max(0, ...bins.map(({ total }) => total)));
    const current = rates.between(now - BIN_MS, now);
    draw([0, 0.5, 1].map((height) => [height, count(height * top)]), [
      { value: rate(current?.total), points: bins.map(({ age, total }) => [age, total / top, rate(total)]) },
      { value: rate(current?.failed), points: bins.some(({ failed }) => failed > 0) ? bins.map(({ age, failed }) => [age, failed / top, rate(failed)]) : [] },
    ]);
  };
}
