// The xDS streams of the replica that answers.

import { badge, h, muted, table } from './dom.js';
import { NONE, age, locality } from './format.js';

/** @import { Child, Tone } from './dom.js' */
/** @import { Locality } from './format.js' */
/** @import { Page } from './page.js' */

/**
 * @typedef {object} Client
 * @property {number} stream
 * @property {string} node
 * @property {string} userAgent
 * @property {string} version
 * @property {string | null} address
 * @property {string | null} identity
 * @property {Locality} locality
 * @property {number} connectedMs
 * @property {Record<string, {state: string, stateMs: number, nack: string | null}>} subscriptions
 */

/** @type {Record<string, Tone>} */
const TONES = { SYNCED: 'good', STALE: 'warn', NACKED: 'bad' };

/** @param {Client} client */
function name({ node, stream, identity, address, subscriptions }) {
  const nacks = Object.entries(subscriptions).filter(([, { nack }]) => nack !== null);
  return [
    h('div', {}, node || `stream ${stream}`),
    h('small', {}, muted([identity, address].filter(Boolean).join(' · '))),
    nacks.map(([type, { nack }]) => h('div', { class: 'failing nack' }, `NACKed ${type}: ${nack}`)),
  ];
}

/**
 * @param {string} type
 * @returns {[string, (client: Client) => Child]}
 */
const column = (type) => [type, ({ subscriptions: { [type]: it } }) =>
  it ? h('span', { title: `for ${age(it.stateMs)}` }, badge(TONES[it.state] ?? 'plain', it.state)) : muted(NONE)];

/** @param {Page} page */
export function clients(page) {
  return page.list('Clients', 'dashboard/clients', (/** @type {Client[]} */ items) => [
    table('Client list', items, [
      ['Client', name, 'prose'],
      ['Agent', (it) => `${it.userAgent} ${it.version}`, 'prose'],
      ['Locality', (it) => locality(it.locality)],
      ['Connected', (it) => age(it.connectedMs), 'number'],
      ...['LDS', 'RDS', 'CDS', 'EDS', ...(items.some((it) => it.subscriptions.SDS) ? ['SDS'] : [])].map(column),
    ], (it) => it.stream),
    page.replicaNote(),
  ]);
}
