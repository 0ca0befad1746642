// The list of services, and the plan of one service.

import { Feed, withQuery } from './api.js';
import { badge, bar, h, muted, notes, table } from './dom.js';
import { history, recentEvents } from './events.js';
import { NONE, count, locality, percent, rate } from './format.js';
import { graphs } from './graphs.js';
import { groupings, matrix } from './matrix.js';
import { serviceLink } from './page.js';

/** @import { Child } from './dom.js' */
/** @import { Locality } from './format.js' */
/** @import { Graphs } from './graphs.js' */
/** @import { Flow } from './matrix.js' */
/** @import { Page } from './page.js' */

/** @typedef {{service: string, ready: number, total: number, clusters: number, demand: number | null, utilization: number | null}} Service */

/**
 * @typedef {object} Destination
 * @property {string} tier
 * @property {Locality} locality
 * @property {number} ready
 * @property {number} total
 * @property {number} share
 * @property {string} because
 * @property {{rate: number, utilization: number | null, capacitySource: string | null} | null} load
 */

/** @typedef {{share: number, about: string, rows: Destination[], notes: string[]}} Backend */
/** @typedef {{matches: string, backends: Backend[]}} Rule */
/** @typedef {[title: string, cell: (item: Destination) => Child, style?: 'number' | 'prose']} Column */

/** The most events that the graphs mark. */
const MARKS = 50;

/** @param {{ready: number, total: number}} endpoints */
function readiness({ ready, total }) {
  const text = `${count(ready)}/${count(total)}`;
  return ready === total && total > 0 ? text : badge(ready === 0 ? 'bad' : 'warn', text);
}

/** @param {number | null | undefined} value */
const utilization = (value) => (value && value > 1 ? badge('bad', percent(value)) : percent(value));

/** @type {Column[]} */
const LOAD = [
  ['Load, all clients', (it) => rate(it.load?.rate), 'number'],
  ['Utilization', ({ load }) => load?.capacitySource ? [utilization(load.utilization), ' ', muted(load.capacitySource)] : NONE, 'number'],
];

/**
 * @param {string} label
 * @param {Destination[]} rows
 * @param {Column[]} more
 */
const destinations = (label, rows, more) => table(label, rows, [
  ['Tier', (it) => muted(it.tier)],
  ['Destination', (it) => locality(it.locality)],
  ['Share', (it) => h('span', { class: 'share' }, h('b', {}, percent(it.share)), bar(it.share))],
  ['Ready', readiness, 'number'],
  ...more,
  ['Because', (it) => it.because, 'prose'],
]);

/**
 * A rule's split, with the plan of each backend.
 * @param {Rule} shown
 * @param {number} index
 */
const rule = ({ matches, backends }, index) => [
  h('h3', { class: 'foot' }, `Rule ${index + 1}: ${matches}`),
  backends.length === 0 && notes(['100% fail: no backend has a weight']),
  backends.map((it) => [
    h('p', { class: 'foot' }, h('b', {}, percent(it.share)), ` ${it.about}`),
    it.rows.length > 0 && destinations(`Rule ${index + 1}: plan of calls ${it.about}`, it.rows, []),
    notes(it.notes),
  ]),
];

/** @param {Page} page */
export function services(page) {
  return page.list('Services', 'dashboard/services', (/** @type {Service[]} */ items) => table('Service list', items, [
    ['Service', (it) => serviceLink(it.service)],
    ['Ready', readiness, 'number'],
    ['Clusters', (it) => it.clusters, 'number'],
    ['Demand', (it) => rate(it.demand), 'number'],
    ['Utilization', (it) => utilization(it.utilization), 'number'],
  ], (it) => it.service));
}

/** @param {string[]} missing */
const measuredAbout = (missing) => "What this cluster's clients reported in the last 10 s, including routed calls."
  + (missing.length > 0 ? ` Reports to ${missing.join(', ')} are missing.` : '');

/** @param {Page} page */
export function service(page) {
  const name = page.get('name');
  /** @type {Feed<{port: number, demand: number | null, rows: Destination[], rules: Rule[], notes: string[], flows: Flow[], measured: Flow[], missingReplicas: string[], troubles: string[], graphs: Graphs}>} */
  const feed = new Feed(page.signal, 2000);
  const load = () => {
    const [zone, cluster] = from.select.value.split('/');
    feed.follow(withQuery(`dashboard/explain/${encodeURIComponent(name)}`, { from: zone, cluster }));
  };
  const from = page.select('Clients in', 'from', page.zones().map(({ zone, cluster }) => [`${zone}/${cluster}`, `${zone}/${cluster}`]), load);
  const grouping = page.select('Group by', 'by', groupings(page.overview), () => feed.dispatchEvent(new Event('change')));
  load();
  const events = history(page, MARKS);
  events.follow(withQuery('events', { limit: String(MARKS), since: '30m', service: name }));
  const plan = () => feed.data && [
    feed.data.rules.length > 0 ? feed.data.rules.map(rule) : destinations('Plan', feed.data.rows, LOAD),
    notes(feed.data.notes),
    h('p', { class: 'foot' }, muted(`Port ${feed.data.port}.`,
      feed.data.rules.length === 0 && ` Demand from this zone: ${feed.data.demand === null ? 'not reported' : rate(feed.data.demand)}.`)),
  ];
  const traffic = () => feed.data && matrix(page.overview, [
    { kind: 'measured', about: measuredAbout(feed.data.missingReplicas), flows: feed.data.measured },
    { kind: 'planned', about: "Where the planner sends each cluster's demand, once ramps have ended.", flows: feed.data.flows },
  ], grouping.select.value);
  return [
    h('p', { class: 'crumbs' }, h('a', { href: '#/services' }, 'Services'), muted(' / '), h('b', {}, name)),
    page.panel('Needs attention', [feed], () => feed.data && (feed.data.troubles.length > 0
      ? h('div', { class: 'incidents' }, notes(feed.data.troubles))
      : h('p', { class: 'foot muted' }, 'No path is known to be unhealthy.'))),
    page.panel('Last 30 minutes', [feed, events], () => feed.data && graphs(feed.data.graphs, events.data?.events ?? []),
      muted(`Measured by the clients in ${page.overview.cluster}. Dashed lines are events.`)),
    page.panel('Explain', [feed], plan, from.element),
    page.panel('Traffic', [feed], traffic, grouping.element),
    recentEvents(page, name),
  ];
}
