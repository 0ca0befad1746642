// The first page: headline figures, regions and clusters, traffic, problems and recent events.

import { Feed } from './api.js';
import { badge, bar, empty, h, muted, notes, patch, stat } from './dom.js';
import { recentEvents } from './events.js';
import { NONE, age, count, percent, plural, rate, sum } from './format.js';
import { MANY, crossZoneShare, errorRatio, groupings, matrix, regions } from './matrix.js';

/** @import { Tone } from './dom.js' */
/** @import { Flow } from './matrix.js' */
/** @import { Cluster, Overview, Page } from './page.js' */

/** @typedef {{flows: Flow[], omittedServices: number, omittedDemand: number}} Planned */

/** More problems than this are folded. */
const PROBLEMS_SHOWN = 4;

/** @param {Page} page */
export function overview(page) {
  /** @type {Feed<{flows: Flow[]}>} */
  const measured = new Feed(page.signal, 1000, 'dashboard/measured');
  /** @type {Feed<Planned>} */
  const planned = new Feed(page.signal, 1000, 'dashboard/planned');
  const stats = h('div', { class: 'stats' });
  page.watch([page.overviewFeed, measured, planned], () => patch(stats, figures(page.overview, measured.data?.flows, planned.data)));
  const grouping = page.select('Group by', 'by', groupings(page.overview), () => planned.dispatchEvent(new Event('change')));
  const traffic = () => {
    const { omittedServices = 0, omittedDemand = 0 } = planned.data ?? {};
    const omitted = omittedServices > 0 ? ` The ${plural(omittedServices, 'least busy service')} (${rate(omittedDemand)}) are left out.` : '';
    const { cluster, node, replicas, clusters } = page.overview;
    const failed = clusters.some(({ state }) => state === 'failed') ? ' The demand of failed clusters is unknown.' : '';
    const whose = replicas > 1 ? `${node}, one of ${replicas} replicas in ${cluster},` : cluster;
    return matrix(page.overview, [
      { kind: 'measured', about: `What the clients connected to ${whose} reported in the last 10 s.`, flows: measured.data?.flows },
      { kind: 'planned', about: `Where the planner sends each cluster's demand, once ramps have ended.${failed}${omitted}`, flows: planned.data?.flows },
    ], grouping.select.value);
  };
  return [
    stats,
    page.panel('Regions', [page.overviewFeed], () =>
      h('div', { class: page.overview.clusters.length > MANY ? 'regions dense' : 'regions' }, regions(page.overview).map(region))),
    page.panel('Traffic', [measured, planned], traffic, grouping.element),
    h('div', { class: 'columns' },
      page.panel('Needs attention', [page.overviewFeed], () => problems(page.overview)),
      recentEvents(page)),
  ];
}

/**
 * @param {Overview} overview
 * @param {Flow[]} measured
 * @param {Planned} [planned]
 */
function figures({ clusters, policy, noQuorum, clients, clientsRefusing, outages, noEndpoints }, measured = [], planned) {
  const unwell = Map.groupBy(clusters.filter(({ state }) => state !== 'fresh'), ({ state }) => state);
  const states = [...unwell].map(([state, { length }]) => `${length} ${state}`).join(', ');
  const flows = planned?.flows ?? [];
  const errors = errorRatio(measured);
  const readOnly = noQuorum || !policy.leader;
  return [
    stat('Fresh clusters', `${clusters.filter(({ state }) => state === 'fresh').length} of ${clusters.length}`,
      states || 'all are up to date', unwell.has('failed') ? 'bad' : unwell.size > 0 ? 'warn' : 'plain'),
    stat('Traffic', planned ? rate(sum(flows, (it) => it.rate)) : NONE, planned?.omittedServices ? 'planned, busiest services' : unwell.has('failed') ? 'planned, live clusters' : 'planned, all clusters'),
    stat('Cross-zone', percent(crossZoneShare(flows)), 'of planned traffic'),
    // The measured ratio omits calls without an endpoint, and busy services hide the errors of a quiet one.
    outages.length > 0
      ? stat('Errors', 'Outage', noEndpoints ? 'calls without an endpoint are not measured' : 'risen sharply for a service', 'bad')
      : stat('Errors', percent(errors), 'measured here', errors >= 0.01 ? 'bad' : 'plain'),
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
  const { name, own, state, heardMs, total, drains, zones } = it;
  const ready = readyEndpoints(it);
  const isFresh = state === 'fresh';
  /** @type {Tone} */
  const tone = isFresh ? 'good' : state === 'failed' ? 'bad' : 'warn';
  const silence = heardMs === null ? 'never heard' : `${state === 'lagging' ? 'as of' : 'heard'} ${age(heardMs)} ago`;
  return h('li', { class: 'cluster', 'data-key': name },
    h('div', { class: 'line' },
      h('b', { title: zones.join(', ') }, name), own && muted('here'),
      drains.length > 0 && h('a', { href: '#/drains', title: drains.join(', ') }, 'drain'),
      badge(tone, state)),
    bar(total > 0 ? ready / total : 0, !isFresh ? 'plain' : ready === total ? 'good' : 'warn'),
    h('div', { class: 'line' },
      h('span', { class: ready === 0 && total > 0 ? 'failing' : 'muted' }, isKnown(it) && `${count(ready)}/${count(total)} ready`),
      muted(!isFresh && silence)));
}

/** @param {Overview} overview */
function problems(overview) {
  const down = overview.clusters.filter(({ state, ready, total }) => state !== 'failed' && ready === 0 && total > 0);
  const all = [...down.map(({ name }) => `${name}: no endpoint is ready`), ...overview.problems];
  if (all.length === 0) return empty(overview.outages.length > 0 ? 'Nothing besides the outages above.' : 'Nothing needs attention.');
  const rest = all.slice(PROBLEMS_SHOWN);
  return [notes(all.slice(0, PROBLEMS_SHOWN)), rest.length > 0 && h('details', {}, h('summary', {}, `${rest.length} more`), notes(rest))];
}
