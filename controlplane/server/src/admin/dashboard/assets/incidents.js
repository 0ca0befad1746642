// What is wrong now and since when, and apart from that, advice on the configuration.

import { h, notes } from './dom.js';
import { age, plural } from './format.js';

/** @import { Overview } from './page.js' */

/** @typedef {{text: string, forMs: number | null}} Incident */

/** More incidents than this are folded. */
const SHOWN = 4;

/** @param {Incident[]} items */
export const dated = (items) => items.length > 0 && h('ul', { class: 'notes' }, items.map(({ text, forMs }) =>
  h('li', {}, h('b', { class: 'since' }, forMs !== null && `for ${age(forMs)}`), h('span', {}, text))));

/** @param {Overview} overview */
export function incidents({ incidents, outages, cluster }) {
  if (incidents.length === 0) {
    return h('p', { class: 'foot muted' }, outages.length > 0 ? 'Nothing besides the outages above.' : `Nothing, as far as ${cluster} can see.`);
  }
  const rest = incidents.slice(SHOWN);
  return h('div', { class: 'incidents' },
    dated(incidents.slice(0, SHOWN)),
    rest.length > 0 && h('details', {}, h('summary', {}, `${rest.length} more`), dated(rest)));
}

/** @param {Overview} overview */
export const advice = ({ advice }) =>
  advice.length > 0 ? h('details', {}, h('summary', {}, plural(advice.length, 'note')), notes(advice)) : h('p', { class: 'foot muted' }, 'None.');
