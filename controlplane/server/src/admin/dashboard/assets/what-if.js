// Predicts a failure, a drain or more demand. A prediction plans every service, so it runs only when it is asked for.

import { Feed, withQuery } from './api.js';
import { badge, bar, empty, h, muted, notes, stat, table } from './dom.js';
import { NONE, count, locality, percent, plural, rate, sum } from './format.js';
import { serviceLink } from './page.js';

/** @import { Child, Tone } from './dom.js' */
/** @import { Locality } from './format.js' */
/** @import { Page } from './page.js' */

/** @typedef {{outcome: string, demand: number, unserved: number, utilization: number | null}} Summary */
/** @typedef {{requestsPerSecond: number, share: number, utilization: number | null, ready: number}} Figures */
/** @typedef {{service: string, port: number, before: Summary, after: Summary, capacitySource: string | null, podsNeeded: number | null, doubts?: string[]}} Service */
/** @typedef {{name: string, localities: {locality: Locality, before: Figures, after: Figures}[], services: Service[]}} Case */

const SERVICES_SHOWN = 50;

/** @type {Record<string, [Tone, string]>} */
const OUTCOMES = {
  ok: ['good', 'ok'],
  aboveTarget: ['warn', 'above target'],
  notDrained: ['warn', 'not drained'],
  overCapacity: ['bad', 'over capacity'],
  noEndpoints: ['bad', 'no endpoints'],
};

/** @param {Service} service */
const isUnknown = ({ after, capacitySource }) => after.outcome === 'ok' && capacitySource === null;

/**
 * The doubts other than unknown capacity, which has its own column.
 * @param {Service} service
 */
const troubles = ({ doubts = [] }) => doubts.filter((it) => it !== 'its capacity is unknown');

/** @param {Service} [service] */
function outcome(service) {
  if (!service) return NONE;
  if (service.after.outcome === 'ok' && troubles(service).length > 0) return badge('warn', 'in doubt');
  // Without a capacity, nothing shows that the remaining endpoints are enough.
  return isUnknown(service) ? badge('plain', 'has endpoints') : badge(...(OUTCOMES[service.after.outcome] ?? ['warn', service.after.outcome]));
}

/**
 * @param {string} before
 * @param {string} after
 */
const change = (before, after) => (before === after ? after : [muted(`${before} → `), h('b', {}, after)]);

/**
 * @param {Service[]} services
 * @param {string} wanted
 */
const having = (services, wanted) => services.filter(({ after }) => after.outcome === wanted).length;

/** @param {Case} it */
function details({ localities, services }) {
  const [empties, overloaded, hot] = ['noEndpoints', 'overCapacity', 'aboveTarget'].map((name) => having(services, name));
  const unknown = services.filter(isUnknown).length;
  const of = `of ${plural(services.length, 'service')}`;
  return [
    h('div', { class: 'stats' },
      stat('Without endpoints', count(empties), of, empties > 0 ? 'bad' : 'plain'),
      stat('Over capacity', count(overloaded), of, overloaded > 0 ? 'bad' : 'plain'),
      stat('Above target', count(hot), of, hot > 0 ? 'warn' : 'plain'),
      stat('Capacity unknown', count(unknown), 'overload cannot be predicted', unknown > 0 ? 'warn' : 'plain'),
      stat('More pods needed', count(sum(services, (it) => it.podsNeeded ?? 0)), 'where capacity is known')),
    notes([...new Set(services.flatMap(troubles))].slice(0, SERVICES_SHOWN)),
    table('Predicted services', services.slice(0, SERVICES_SHOWN), [
      ['Service', (it) => [serviceLink(it.service), muted(`:${it.port}`)]],
      ['Outcome', outcome],
      ['Demand', (it) => change(rate(it.before.demand), rate(it.after.demand)), 'number'],
      ['Peak utilization', (it) => change(percent(it.before.utilization), percent(it.after.utilization)), 'number'],
      ['Capacity', (it) => it.capacitySource ?? muted('unknown')],
      ['More pods needed', (it) => it.podsNeeded ?? NONE, 'number'],
    ]),
    services.length > SERVICES_SHOWN && h('p', { class: 'foot' }, muted(`The worst ${SERVICES_SHOWN} are shown.`)),
    table('Predicted localities', localities, [
      ['Locality', (it) => locality(it.locality)],
      ['Ready', (it) => change(count(it.before.ready), count(it.after.ready)), 'number'],
      ['Load', (it) => change(rate(it.before.requestsPerSecond), rate(it.after.requestsPerSecond)), 'number'],
      ['Peak utilization', (it) => change(percent(it.before.utilization), percent(it.after.utilization)), 'number'],
      ['Share', (it) => change(percent(it.before.share), percent(it.after.share)), 'number'],
      ['Share afterwards', (it) => bar(it.after.share)],
    ]),
  ];
}

/**
 * One line for each case, with a link to its details.
 * @param {Page} page
 * @param {Case[]} cases
 */
function comparison(page, cases) {
  const link = (/** @type {Case} */ { name }) => {
    const scope = /\b(?:region|cluster|zone)=[^\s,]+/.exec(name)?.[0];
    return h('a', { href: withQuery('#/what-if', { ...Object.fromEntries(page.parameters), scope }) }, name);
  };
  return table('Cases', cases, [
    ['Case', link],
    ['Worst outcome', (it) => outcome(it.services.find((service) => service.after.outcome !== 'ok' || isUnknown(service) || troubles(service).length > 0) ?? it.services[0])],
    ['Without endpoints', (it) => count(having(it.services, 'noEndpoints')), 'number'],
    ['Over capacity', (it) => count(having(it.services, 'overCapacity')), 'number'],
    ['Above target', (it) => count(having(it.services, 'aboveTarget')), 'number'],
    ['More pods needed', (it) => count(sum(it.services, (service) => service.podsNeeded ?? 0)), 'number'],
  ]);
}

/** @param {Page} page */
export function whatIf(page) {
  /** @type {Feed<{assumptions: string[], cases: Case[]}>} */
  const feed = new Feed(page.signal, Infinity);
  const { regions, clusters } = page.overview;
  const scopes = [
    ...regions.map((name) => `region=${name}`),
    ...clusters.filter(({ region }) => region).map(({ name }) => `cluster=${name}`).sort(),
    ...[...new Set(page.zones().map(({ zone }) => `zone=${zone}`))].sort(),
    'each-region', 'each-cluster', 'each-zone',
  ];
  const unchanged = () => {};
  const action = page.select('Change', 'action', [['lose', 'lose'], ['drain', 'drain']], unchanged);
  const scope = page.select('Scope', 'scope', [...scopes.map((it) => /** @type {[string, string]} */ ([it, it])), ['none', 'nothing']], unchanged);
  const lost = page.select('Its clients', 'lostDemand', [['moves', 'keep calling'], ['ends', 'stop calling']], unchanged);
  const demand = h('input', { id: 'demand', type: 'number', min: 0.01, step: 'any', required: '', value: page.get('demand') || 1 });
  const form = h('form', { class: 'panel form' },
    action.element, scope.element, lost.element,
    h('span', { class: 'field' }, h('label', { for: 'demand' }, 'Demand ×'), demand),
    h('button', { class: 'primary' }, 'Predict'),
    muted('Runs the planner on live state. Nothing changes.'));
  let asked = false;
  const predict = () => {
    asked = true;
    page.set('scope', scope.select.value);
    page.set('demand', demand.value);
    feed.follow(withQuery('what-if', {
      [action.select.value]: scope.select.value === 'none' ? '' : scope.select.value,
      lostDemand: lost.select.value,
      demand: demand.value,
    }));
  };
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    predict();
  });
  if (page.get('scope') === scope.select.value) predict();
  /** @returns {Child} */
  const render = () => {
    if (!asked) return empty('Choose a scope, and press Predict.');
    if (!feed.data) return undefined;
    const { cases, assumptions } = feed.data;
    return [cases.length === 1 ? [h('h3', { class: 'case' }, cases[0].name), details(cases[0])] : comparison(page, cases), notes(assumptions)];
  };
  return [form, page.panel('Prediction', [feed], render)];
}
