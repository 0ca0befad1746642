// The history of traffic shifts and their causes.

import { Feed, get, withQuery } from './api.js';
import { badge, empty, h, muted } from './dom.js';
import { count, plural, time } from './format.js';
import { serviceLink } from './page.js';

/** @import { Child, Tone } from './dom.js' */
/** @import { Page } from './page.js' */

/** @typedef {{source: string, serviceCount: number, shares: {destination: string, before: number, after: number}[]}} Move */
/** @typedef {{id: number, at: string, ongoing?: boolean, kind: string, message: string, services?: string[], moves?: Move[]}} Entry */
/** @typedef {{node: string, cursor: number, events: Entry[]}} History */

const RECENT = 5;
const MOST = 300;
const SERVICES_SHOWN = 3;

/** @type {Record<string, Tone>} */
const TONES = { shift: 'info', cluster: 'warn', path: 'warn', nack: 'bad' };

/**
 * A feed of the newest `limit` events, newest first. After the first request, it asks only for changes.
 * @param {Page} page
 * @param {number} limit
 */
export function history(page, limit) {
  /** @type {Feed<History>} */
  const feed = new Feed(page.signal, 2000);
  feed.load = async (path, signal) => {
    const read = async (/** @type {string} */ more) => /** @type {History} */ (await get(path + more, signal));
    const known = feed.error ? undefined : feed.data;
    let answer = await read(known ? `&after=${known.cursor}` : '');
    let older = known?.events ?? [];
    // Each replica has a history of its own.
    if (known && answer.node !== known.node) [answer, older] = [await read(''), []];
    const merged = new Map([...older, ...answer.events].map((event) => [event.id, event]));
    return { ...answer, events: [...merged.values()].sort((a, b) => b.id - a.id).slice(0, limit) };
  };
  return feed;
}

/** @param {Move} move */
const move = ({ source, shares }) => h('div', { class: 'move' },
  muted(`From ${source}:`),
  h('div', {}, shares.map(({ destination, before, after }) =>
    h('span', { class: after < before ? 'bad' : 'good' }, `${destination} `, muted(`${before}% → `), h('b', {}, `${after}%`)))));

/**
 * @param {Entry} event
 * @param {boolean} brief Leaves out the shares.
 */
function entry({ id, at, ongoing, kind, message, services = [], moves = [] }, brief) {
  const more = services.length - SERVICES_SHOWN;
  const names = services.slice(0, SERVICES_SHOWN).map((service, index) => [index > 0 && ', ', serviceLink(service)]);
  return h('li', { 'data-key': id },
    h('time', { class: 'muted', datetime: at, title: at }, time(at)),
    badge(TONES[kind] ?? 'plain', kind),
    h('div', {},
      h('div', {}, services.length > 0 && [names, more > 0 && ` and ${count(more)} more`, ': '], message, ongoing && [' ', badge('plain', 'ongoing')]),
      !brief && moves.slice(0, 2).map(move),
      !brief && moves.length > 2 && h('details', {}, h('summary', {}, h('small', {}, plural(moves.length - 2, 'more source'))), moves.slice(2).map(move))));
}

/**
 * @param {Entry[]} events
 * @param {boolean} brief
 * @returns {Child}
 */
const timeline = (events, brief) =>
  events.length > 0 ? h('ul', { class: 'timeline' }, events.map((event) => entry(event, brief))) : empty('There are no such events.');

/**
 * @param {Page} page
 * @param {string} [service]
 */
export function recentEvents(page, service) {
  const feed = history(page, RECENT);
  feed.follow(withQuery('events', { limit: String(RECENT), service }));
  const all = h('a', { href: withQuery('#/events', { service }) }, 'All events');
  return page.panel('Recent events', [feed], () => feed.data && timeline(feed.data.events, !service), all);
}

/** @param {Page} page */
export function events(page) {
  const feed = history(page, MOST);
  const service = page.get('service');
  const load = () => feed.follow(withQuery('events', { limit: String(MOST), service, since: since.select.value }));
  const since = page.select('Since', 'since', [['', 'the beginning'], ['10m', '10 minutes ago'], ['1h', 'an hour ago'], ['24h', 'a day ago']], load);
  const search = page.search('Search events', () => feed.dispatchEvent(new Event('change')));
  load();
  const render = () => {
    if (!feed.data) return undefined;
    const words = page.get('search').toLowerCase().split(/\s+/).filter(Boolean);
    const matches = (/** @type {Entry} */ { kind, message, services = [], moves = [] }) => {
      const localities = moves.flatMap(({ source, shares }) => [source, ...shares.map((it) => it.destination)]);
      const text = [kind, message, ...services, ...localities].join(' ').toLowerCase();
      return words.every((word) => text.includes(word));
    };
    const { events: all } = feed.data;
    return [
      timeline(words.length > 0 ? all.filter(matches) : all, false),
      all.length === MOST && h('p', { class: 'foot' }, muted(`Only the newest ${MOST} events are shown and searched. `, h('code', {}, 'portolan events'), ' lists more.')),
    ];
  };
  return page.panel(service ? `Events of ${service}` : 'Events', [feed], render, [search, since.element]);
}
