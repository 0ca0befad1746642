// The traffic matrix: a row for each source, and a column for each destination cluster or region.

import { badge, h, muted, scroller } from './dom.js';
import { NONE, percent, rate, sum } from './format.js';

/** @import { Cluster, Overview } from './page.js' */

/**
 * @typedef {object} Flow
 * @property {string} source A cluster, or a locality of this cluster if measured.
 * @property {string} destination A cluster.
 * @property {number} rate
 * @property {number} zoned The part of the rate for which it is known whether it crosses zones.
 * @property {number} crossZone
 * @property {number} succeeded
 * @property {number} failed
 */

/**
 * @typedef {object} Section
 * @property {'measured' | 'planned'} kind
 * @property {string} about
 * @property {Flow[] | undefined} flows
 */

/** Above this many clusters, each gets a single line, and the matrix is grouped by region at first. */
export const MANY = 12;
const NO_REGION = 'not in the topology';

/**
 * @param {Overview} overview
 * @returns {[value: string, text: string][]}
 */
export function groupings(overview) {
  /** @type {[string, string][]} */
  const options = [['cluster', 'Cluster'], ['region', 'Region']];
  return overview.clusters.length > MANY ? options.reverse() : options;
}

/**
 * The clusters of each region, in an order that is the same on every control plane.
 * @param {Overview} overview
 * @returns {[region: string, clusters: Cluster[]][]}
 */
export function regions({ regions, clusters }) {
  const sorted = clusters.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const grouped = Map.groupBy(sorted, (cluster) => cluster.region ?? NO_REGION);
  return [...regions, NO_REGION].flatMap((region) => {
    const members = grouped.get(region);
    return members ? [[region, members]] : [];
  });
}

/** @param {Flow[]} flows */
export const errorRatio = (flows) => sum(flows, (it) => it.failed) / sum(flows, (it) => it.failed + it.succeeded);

/** @param {Flow[]} flows */
export const crossZoneShare = (flows) => sum(flows, (it) => it.crossZone) / sum(flows, (it) => it.zoned);

/**
 * @param {Overview} overview
 * @param {Section[]} sections
 * @param {string} grouping
 */
export function matrix(overview, sections, grouping) {
  const byRegion = grouping === 'region';
  const all = regions(overview);
  const columns = all.flatMap(([region, clusters]) =>
    byRegion ? [{ name: region, clusters }] : clusters.map((cluster) => ({ name: cluster.name, clusters: [cluster] })));
  const columnOf = new Map(columns.flatMap(({ name, clusters }) => clusters.map((cluster) => [cluster.name, name])));
  const order = new Map(columns.map(({ name }, index) => [name, index]));
  const hasErrors = sections.some(({ kind }) => kind === 'measured');
  const totals = ['Total', 'Cross-zone', ...(hasErrors ? ['Errors'] : [])];
  const rowspan = byRegion ? 1 : 2;

  const names = columns.map(({ name, clusters }) =>
    h('th', { scope: 'col', class: 'to' }, name, clusters.every(({ state }) => state === 'failed') && [' ', badge('bad', 'failed')]));
  const head = h('thead', {},
    h('tr', {},
      h('th', { rowspan, class: 'from' }, 'From ↓  To →'),
      byRegion ? names : all.map(([region, { length }]) => h('th', { scope: 'colgroup', colspan: length, class: 'group' }, region)),
      totals.map((title) => h('th', { scope: 'col', rowspan, class: 'number', 'data-total': title }, title))),
    !byRegion && h('tr', {}, names));

  const bodies = sections.map(({ kind, about, flows }) => {
    const colspan = 1 + columns.length + totals.length;
    const sources = [...Map.groupBy(flows ?? [], ({ source }) => columnOf.get(source) ?? source)];
    sources.sort(([a], [b]) => (order.get(a) ?? -1) - (order.get(b) ?? -1));
    const rows = sources.map(([source, own]) => {
      const total = sum(own, (it) => it.rate);
      const cells = Map.groupBy(own, ({ destination }) => columnOf.get(destination));
      const errors = errorRatio(own);
      return h('tr', { 'data-key': source },
        h('th', { scope: 'row', class: 'from' }, source),
        columns.map(({ name }) => cell(name, cells.get(name) ?? [], total)),
        h('td', { class: 'number' }, rate(total)),
        h('td', { class: 'number', 'data-to': 'cross-zone' }, percent(crossZoneShare(own))),
        hasErrors && h('td', { class: errors > 0 ? 'number failing' : 'number', 'data-to': 'errors', 'data-total': 'Errors' }, kind === 'measured' ? percent(errors) : NONE));
    });
    const title = h('span', { class: 'title' }, h('b', {}, kind === 'measured' ? 'Measured' : 'Planned'), muted(about));
    return h('tbody', { class: kind },
      h('tr', { class: 'section' }, h('th', { colspan, scope: 'rowgroup' }, title)),
      rows.length > 0 ? rows : h('tr', {}, h('td', { colspan }, muted(flows ? 'No calls are reported.' : 'Loading…'))));
  });
  return scroller('Traffic matrix', h('table', { class: 'matrix' }, head, bodies));
}

/**
 * @param {string} destination
 * @param {Flow[]} flows
 * @param {number} total The rate of the row.
 */
function cell(destination, flows, total) {
  const own = sum(flows, (it) => it.rate);
  const errors = errorRatio(flows);
  if (own <= 0 && !(errors > 0)) return h('td', { class: 'cell', 'data-to': destination });
  return h('td', { class: 'cell', 'data-to': destination, 'data-heat': own > 0 ? Math.min(Math.ceil((4 * own) / total), 4) : 1 },
    h('b', {}, percent(own / total)), ' ',
    h('small', {}, rate(own)),
    errors > 0 && [' ', h('small', { class: 'failing' }, `${percent(errors)} errors`)]);
}
