// A line chart of the last five minutes, with a time axis and a legend. Pointing at a time shows its values in the legends of all charts.

import { styled } from './plain.js';
import { element } from './svg.js';
import { made, write } from './write.js';

export const WINDOW_MS = 300000;
const MINUTE_MS = 60000;
/** A line breaks where it has no point for this long. */
const GAP_MS = 25000;
const HEIGHT = 150;
const MARGIN = { left: 50, right: 6, top: 8, bottom: 20 };

/** @typedef {[ageMs: number, height: number, value: string]} Point The height is from 0 to 1. */
/** @typedef {{ value: string, points: Point[] }} Line */

/** @type {((ageMs?: number) => void)[]} */
const cursors = [];

/** @param {number} height */
const y = (height) => MARGIN.top + (1 - height) * (HEIGHT - MARGIN.top - MARGIN.bottom);

/**
 * @param {Point[]} points Oldest first.
 * @param {(ageMs: number) => number} x
 */
function path(points, x) {
  let previous = Infinity;
  return points.filter(([age]) => age <= WINDOW_MS).map(([age, height]) => {
    const isStart = previous - age > GAP_MS;
    previous = age;
    // A lone point needs a length to be visible.
    return `${isStart ? 'M' : 'L'}${x(age).toFixed(1)} ${y(height).toFixed(1)}${isStart ? 'm-2 0h2' : ''}`;
  }).join('');
}

/**
 * Returns a grid line and a label for each full minute of the browser's clock.
 * @param {(ageMs: number) => number} x
 */
function timeAxis(x) {
  const now = Date.now();
  const marks = [];
  for (let age = now % MINUTE_MS; age <= WINDOW_MS; age += MINUTE_MS) {
    const label = new Date(now - age).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });
    marks.push(
      element('line', { x1: x(age), x2: x(age), y1: y(0), y2: y(1), class: 'grid' }),
      element('text', { x: Math.min(x(age), x(0) - 12), y: HEIGHT - 4, 'text-anchor': 'middle', class: 'time' }, label),
    );
  }
  return marks;
}

/**
 * Returns the value of a line at a time.
 * @param {Line} line
 * @param {number} age
 */
function valueAt({ points }, age) {
  const near = points.filter(([other]) => Math.abs(other - age) < GAP_MS / 2);
  return near.sort(([a], [b]) => Math.abs(a - age) - Math.abs(b - age))[0]?.[2] ?? '–';
}

/**
 * Adds a chart to `host`, and returns the function that draws it.
 * @param {HTMLElement} host
 * @param {string} title
 * @param {[name: string, className: string][]} series
 * @param {string} period The time that the legend's values cover while nobody points at the chart.
 */
export function mount(host, title, series, period) {
  const values = series.map(() => made('b', '–'));
  const legend = series.map(([name, className], at) => styled('span', `value ${className}`, styled('span', 'quiet', name), values[at]));
  const axes = element('g', {});
  const paths = series.map(([, className]) => element('path', { class: className }));
  const svg = element('svg', { height: HEIGHT, role: 'img', 'aria-label': `${title}, over the last five minutes` });
  const cursor = element('line', { y1: y(0), y2: y(1), class: 'cursor' });
  const time = styled('p', 'quiet time', period);
  svg.append(axes, ...paths, cursor);
  host.append(styled('section', 'panel chart', made('h2', title), svg, time, styled('p', 'legend', ...legend)));

  let [right, drawnAt] = [0, 0];
  /** @type {Line[]} */
  let drawn = [];
  /** @type {number | undefined} */
  let pointedAge;
  /** @param {number} age */
  const x = (age) => right - (age / WINDOW_MS) * (right - MARGIN.left);
  /** @param {number} [age] */
  const pointAt = (age) => {
    pointedAge = age;
    cursor.setAttribute('visibility', age === undefined ? 'hidden' : 'visible');
    cursor.setAttribute('transform', `translate(${x(age ?? 0)})`);
    write(time, age === undefined ? period : `At ${new Date(drawnAt - age).toLocaleTimeString([], { hourCycle: 'h23' })}`);
    drawn.forEach((line, at) => write(values[at], age === undefined ? line.value : valueAt(line, age)));
  };
  cursors.push(pointAt);
  svg.addEventListener('pointermove', (event) => {
    const age = (WINDOW_MS * (right + svg.getBoundingClientRect().left - /** @type {PointerEvent} */ (event).clientX)) / (right - MARGIN.left);
    cursors.forEach((move) => move(Math.min(Math.max(age, 0), WINDOW_MS)));
  });
  svg.addEventListener('pointerleave', () => cursors.forEach((move) => move()));
  /**
   * @param {[height: number, label: string][]} ticks
   * @param {Line[]} lines One for each series.
   */
  return (ticks, lines) => {
    right = Math.max(svg.getBoundingClientRect().width, 200) - MARGIN.right;
    [drawn, drawnAt] = [lines, Date.now()];
    axes.replaceChildren(...timeAxis(x), ...ticks.flatMap(([height, label]) => [
      element('line', { x1: MARGIN.left, x2: right, y1: y(height), y2: y(height), class: 'grid' }),
      element('text', { x: MARGIN.left - 6, y: y(height) + 4, 'text-anchor': 'end' }, label),
    ]));
    lines.forEach(({ points }, at) => paths[at].setAttribute('d', path(points, x)));
    pointAt(pointedAge);
  };
}
