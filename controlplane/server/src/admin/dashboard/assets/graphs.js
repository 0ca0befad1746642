// A service's rate, errors and shares over the last 30 minutes, with its events marked.

import { empty, h, muted, svg } from './dom.js';
import { percent, rate, time } from './format.js';

/** @import { Child } from './dom.js' */
/** @import { Entry } from './events.js' */

/**
 * Each list has one value per step, and ends at `end`.
 * @typedef {object} Graphs
 * @property {string} end
 * @property {number} stepMs
 * @property {number[]} rates
 * @property {(number | null)[]} errors
 * @property {{destination: string, values: number[]}[]} shares
 */

/** A shorter history is not stretched over the whole width. */
const FEWEST_STEPS = 12;

/**
 * @param {Graphs} data
 * @param {Entry[]} events
 */
export function graphs({ end, stepMs, rates, errors, shares }, events) {
  if (rates.length === 0) return empty('No calls are recorded.');
  const width = Math.max(rates.length, FEWEST_STEPS);
  const start = Date.parse(end) - width * stepMs;
  const marks = events.map((event) => ({ ...event, x: (Date.parse(event.at) - start) / stepMs })).filter(({ x }) => x >= 0);

  /**
   * Each value is drawn as a step, because a slope would show a change before it happened.
   * @param {string} style
   * @param {number[]} fractions
   */
  const area = (style, fractions) =>
    svg('path', { class: style, d: `M${width - fractions.length} 1${fractions.map((it) => `V${(1 - it).toFixed(3)}h1`).join('')}V1Z` });

  /**
   * @param {string} title
   * @param {Child} figures
   * @param {Child} areas
   * @param {Child} [legend]
   */
  const graph = (title, figures, areas, legend) => h('figure', {},
    h('figcaption', { class: 'line' }, h('b', {}, title), muted(figures)),
    svg('svg', { viewBox: `0 0 ${width} 1`, preserveAspectRatio: 'none', role: 'img', 'aria-label': title }, areas,
      marks.map(({ x, at, message }) =>
        svg('path', { class: 'mark', d: `M${Math.min(x, width).toFixed(2)} 0V1` }, svg('title', {}, `${time(at)} ${message}`)))),
    h('div', { class: 'line' }, muted(time(new Date(start).toISOString())), muted(time(end))),
    legend);

  const failed = errors.map((it) => it ?? 0);
  const [topRate, topErrors] = [Math.max(...rates), Math.max(...failed)];
  // Each layer includes those below it, so the highest is drawn first.
  const layers = shares.map((_, layer) =>
    area(`c${layer}`, rates.map((_, step) => shares.slice(0, layer + 1).reduce((sum, it) => sum + it.values[step], 0))));
  const legend = shares.map(({ destination, values }, layer) => h('span', { class: `c${layer}` }, `${destination} ${percent(values.at(-1))}`));
  return h('div', { class: 'graphs' },
    graph('Rate', `${rate(rates.at(-1))}, peak ${rate(topRate)}`, area('c0', rates.map((it) => it / topRate))),
    graph('Errors', `${percent(errors.at(-1))}, peak ${percent(topErrors)}`, area('bad', failed.map((it) => it / Math.max(topErrors, 0.01)))),
    graph('Shares', 'by destination', layers.reverse(), h('div', { class: 'legend' }, legend)));
}
