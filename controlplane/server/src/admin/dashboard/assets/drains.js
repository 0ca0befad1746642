// Drains in policy, and the local overrides of all clusters.

import { Feed } from './api.js';
import { badge, bar, empty, h, muted, table } from './dom.js';
import { NONE, age, rate, time } from './format.js';

/** @import { Tone } from './dom.js' */
/** @import { Page } from './page.js' */

/** @typedef {Record<string, string>} Scope One of `region`, `cluster` and `zone`. */

/**
 * @typedef {object} Drain
 * @property {{name: string}} metadata
 * @property {{scope: Scope, services?: string[], reason: string, endTime?: string}} spec
 * @property {{phase: string, percent: number, remainingRequestsPerSecond?: number, conditions: Condition[], by: string, at: string}} status
 */

/** @typedef {{type: string, status: string, reason: string, message?: string}} Condition */

/**
 * @typedef {object} Override
 * @property {string} cluster
 * @property {string} kind
 * @property {Scope} [scope]
 * @property {number} [percent]
 * @property {string} [mechanism]
 * @property {string[]} [services]
 * @property {string} reason
 * @property {string} by
 * @property {string} at
 * @property {number} expiresInSeconds
 */

/** @type {Record<string, Tone>} */
const TONES = { Ramping: 'warn', Restoring: 'warn', Complete: 'info' };

/** @param {Scope} it */
const scope = (it) => Object.entries(it).flat().join('=');

/** @param {string[]} [names] */
const services = (names) => (names?.length ? names.join(', ') : muted('all'));

/** @param {{reason: string, by: string, at: string}} it */
const reason = ({ reason, by, at }) => [h('div', {}, reason), h('small', {}, muted([by, time(at)].filter(Boolean).join(' · ')))];

/** @param {Condition} [it] */
const drained = (it) => (it?.status === 'True'
  ? badge('info', 'Yes')
  : [h('div', {}, badge('warn', it?.status === 'False' ? 'No' : 'Unknown')), h('small', {}, muted(it?.message ?? it?.reason ?? ''))]);

/** @param {Page} page */
export function drains(page) {
  /** @type {Feed<{items: Drain[]}>} */
  const policy = new Feed(page.signal, 3000, 'policies?kind=Drain');
  /** @type {Feed<{overrides: Override[]}>} */
  const local = new Feed(page.signal, 3000, 'overrides');
  return [
    page.panel('Drains', [policy], () => policy.data && (policy.data.items.length === 0
      ? empty('There are no drains. Start one with ', h('code', {}, 'portolan drain SCOPE --reason TEXT'), '.')
      : table('Drain list', policy.data.items, [
        ['Scope', (it) => [h('div', {}, h('b', {}, scope(it.spec.scope))), h('small', {}, muted(it.metadata.name))]],
        ['Services', (it) => services(it.spec.services), 'prose'],
        ['Phase', (it) => badge(TONES[it.status.phase] ?? 'plain', it.status.phase)],
        ['Progress', (it) => h('span', { class: 'share' }, h('b', {}, `${it.status.percent}%`), bar(it.status.percent / 100))],
        ['Drained', (it) => drained(it.status.conditions.find(({ type }) => type === 'Drained')), 'prose'],
        ['Remaining', (it) => rate(it.status.remainingRequestsPerSecond), 'number'],
        ['Ends', (it) => (it.spec.endTime ? time(it.spec.endTime) : NONE)],
        ['Reason', (it) => reason({ ...it.status, reason: it.spec.reason }), 'prose'],
      ]))),
    page.panel('Local overrides', [local], () => local.data && (local.data.overrides.length === 0
      ? empty('No cluster is known to have a local drain or suspension.')
      : table('Override list', local.data.overrides, [
        ['Clients of', (it) => h('b', {}, it.cluster)],
        ['Effect', (it) => (it.scope ? `drains ${it.percent}% of ${scope(it.scope)}` : `suspends ${it.mechanism}`)],
        ['Services', (it) => services(it.services), 'prose'],
        ['Expires in', (it) => age(1000 * it.expiresInSeconds), 'number'],
        ['Reason', reason, 'prose'],
      ]))),
  ];
}
