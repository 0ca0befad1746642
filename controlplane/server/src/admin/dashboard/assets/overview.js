// The first page: incidents, headline figures, regions and clusters, traffic, recent events and advice.

import { Feed } from './api.js';
import { badge, bar, h, muted, patch, stat } from './dom.js';
import { recentEvents } from './events.js';
import { NONE, age, count, percent, plural, rate, sum } from './format.js';
import { advice, incidents } from './incidents.js';
import { MANY, crossZoneShare, errorRatio, groupings, matrix, regions } from './matrix.js';

/** @import { Tone } from './dom.js' */
/** @import { Flow } from './matrix.js' */
/** @import { Cluster, Overview, Page, Zone } from './page.js' */

/** @typedef {{flows: Flow[], omittedServices: number, omittedDemand: number}} Planned */
/** @typedef {{flows: Flow[], unmeasured: string[]}} Measured */

/** @param {Page} page */
export function overview(page) {
  /** @type {Feed<Measured>} */
  const measured = new Feed(page.signal, 1000, 'dashboard/measured');
  /** @type {Feed<Planned>} */
  const planned = new Feed(page.signal, 1000, 'dashboard/planned');
  const stats = h('div', { class: 'stats' });
  page.watch([page.overviewFeed, measured], () => patch(stats, figures(page.overview, measured.data)));
  const grouping = page.select('Group by', 'by', groupings(page.overview), () => planned.dispatchEvent(new Event('change')));
  const traffic = () => {
    const { omittedServices = 0, omittedDemand = 0 } = planned.data ?? {};
    const omitted = omittedServices > 0 ? ` The ${plural(omittedServices, 'least busy service')} (${rate(omittedDemand)}) are left out.` : '';
    const failed = page.overview.clusters.some(({ state }) => state === 'failed') ? ' The demand of failed clusters is unknown.' : '';
    const { unmeasured = [] } = measured.data ?? {};
    const names = unmeasured.length > 3 ? plural(unmeasured.length, 'cluster') : unmeasured.join(', ');
    const missing = names && ` Reports from ${names} are missing or incomplete.`;
    return matrix(page.overview, [
      { kind: 'measured', about: `What clients reported, over 10 s.${missing}`, flows: measured.data?.flows },
      { kind: 'planned', about: `Where the planner sends each cluster's demand, once ramps have ended.${failed}${omitted}`, flows: planned.data?.flows },
    ], grouping.select.value);
  };
  return [
    page.panel('Needs attention', [page.overviewFeed], () => incidents(page.overview)),
    stats,
    page.panel('Regions', [page.overviewFeed], () =>
      h('div', { class: page.overview.clusters.length > MANY ? 'regions dense' : 'regions' }, regions(page.overview).map(region))),
    page.panel('Traffic', [measured, planned], traffic, grouping.element),
    h('div', { class: 'columns' },
      recentEvents(page),
      page.panel('Configuration advice', [page.overviewFeed], () => advice(page.overview))),
  ];
}

/**
 * @param {Overview} overview
 * @param {Measured} [measured]
 */
function figures({ clusters, policy, noQuorum, clients, clientsRefusing, outages, noEndpoints }, measured) {
  const unwell = Map.groupBy(clusters.filter(({ state }) => state !== 'fresh'), ({ state }) => state);
  const states = [...unwell].map(([state, { length }]) => `${length} ${state}`).join(', ');
  const { flows = [], unmeasured = [] } = measured ?? {};
  const scope = `measured, ${unmeasured.length > 0 ? `${clusters.length - unmeasured.length}/${clusters.length}` : 'all'} clusters`;
  const errors = errorRatio(flows);
  const readOnly = noQuorum || !policy.leader;
  return [
    stat('Fresh clusters', `${clusters.filter(({ state }) => state === 'fresh').length} of ${clusters.length}`,
      states || 'all are up to date', unwell.has('failed') ? 'bad' : unwell.size > 0 ? 'warn' : 'plain'),
    stat('Traffic', measured ? rate(sum(flows, (it) => it.rate)) : NONE, scope),
    stat('Cross-zone', percent(crossZoneShare(flows)), scope),
    // The measured ratio omits calls without an endpoint, and busy services hide the errors of a quiet one.
    outages.length > 0
      ? stat('Errors', 'Outage', noEndpoints ? 'calls without an endpoint are not measured' : 'risen sharply for a service', 'bad')
      : stat('Errors', percent(errors), scope, errors >= 0.01 ? 'bad' : 'plain'),
    stat('Client streams', count(clients), clientsRefusing > 0 ? `${clientsRefusing} NACKed` : 'connected here', clientsRefusing > 0 ? 'bad' : 'plain'),
    stat('Policy', readOnly ? 'Read-only' : `r${policy.revision}`,
      readOnly ? `${policy.answering} of ${policy.voters} voters reachable` : `leader ${policy.leader}`, readOnly ? 'warn' : 'plain'),
  ];
}

/** @param {[string, Cluster[]]} region */
function region([name, clusters]) {
  const ready = sum(clusters, readyEndpoints);
  const lost = clusters.every(({ state }) => state === 'failed') || (ready === 0 && clusters.some(({ total }) => total > 0));
  return h('div', { class: lost ? 'region lost' : 'region', 'data-key': name },
    h('div', { class: 'line' }, h('h3', {}, name), muted(clusters.some(isKnown) && plural(ready, 'ready endpoint'))),
    h('ul', {}, clusters.map(cluster)));
}

/**
 * A failed cluster's last report no longer counts.
 * @param {Cluster} cluster
 */
const readyEndpoints = ({ state, ready }) => (state === 'failed' ? 0 : ready);

/** @param {Cluster} cluster */
const isKnown = ({ state, heardMs }) => state === 'fresh' || heardMs !== null;

/** @param {Cluster} it */
function cluster(it) {
  const { name, own, state, heardMs, total, drains, zoneStates } = it;
  const ready = readyEndpoints(it);
  const isFresh = state === 'fresh';
  /** @type {Tone} */
  const tone = isFresh ? 'good' : state === 'failed' ? 'bad' : 'warn';
  const silence = heardMs === null ? 'never heard' : `${state === 'lagging' ? 'as of' : 'heard'} ${age(heardMs)} ago`;
  return h('li', { class: 'cluster', 'data-key': name },
    h('div', { class: 'line' },
      h('b', {}, name), own && muted('here'),
      drains.length > 0 && h('a', { href: '#/drains', title: drains.join(', ') }, 'drain'),
      badge(tone, state)),
    bar(total > 0 ? ready / total : 0, !isFresh ? 'plain' : ready === total ? 'good' : 'warn'),
    h('div', { class: 'line' },
      h('span', { class: ready === 0 && total > 0 ? 'failing' : 'muted' }, isKnown(it) && `${count(ready)}/${count(total)} ready`),
      muted(!isFresh && silence)),
    h('div', { class: 'zones' }, zoneStates.map((it) => zone(it, isFresh))));
}

/**
 * @param {Zone} it
 * @param {boolean} isFresh Otherwise its counts may be out of date.
 */
function zone({ name, ready, total, trouble, isDrained }, isFresh) {
  const isDown = isFresh && total > 0 && ready === 0;
  const state = isDown ? 'none ready' : trouble ? 'unhealthy' : isDrained ? 'drain' : '';
  const tone = isDown || trouble ? 'bad' : isDrained ? 'warn' : 'plain';
  return h('span', { class: `badge ${tone}`, title: trouble ?? `${count(ready)}/${count(total)} ready` }, name, state && `: ${state}`);
}
