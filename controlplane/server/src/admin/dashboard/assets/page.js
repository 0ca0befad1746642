// What pages are made of: their parameters, live panels, form controls and searchable lists.

import { Feed, withQuery } from './api.js';
import { badge, empty, h, muted, patch } from './dom.js';
import { age, count } from './format.js';

/** @import { Child } from './dom.js' */
/** @import { Incident } from './incidents.js' */

/** @typedef {{name: string, ready: number, total: number, trouble: string | null, isDrained: boolean}} Zone */

/**
 * @typedef {object} Cluster
 * @property {string} name
 * @property {string | null} region
 * @property {string[]} zones
 * @property {Zone[]} zoneStates
 * @property {boolean} own
 * @property {string} state
 * @property {number | null} heardMs
 * @property {number} ready
 * @property {number} total
 * @property {string[]} drains
 */

/**
 * @typedef {object} Overview
 * @property {string} cluster
 * @property {string} node
 * @property {number} replicas
 * @property {string} version
 * @property {string} topology
 * @property {string[]} regions
 * @property {Cluster[]} clusters
 * @property {{revision: number, leader: string | null, voters: number, answering: number}} policy
 * @property {boolean} noQuorum
 * @property {number} clients
 * @property {number} clientsRefusing
 * @property {Incident[]} outages
 * @property {boolean} noEndpoints Whether the calls to some name have no endpoint. Clients do not report those.
 * @property {Incident[]} incidents
 * @property {string[]} advice
 */

/** A page that is being shown. Its parameters are in the URL's fragment, so every view has a link. */
export class Page {
  #overview;
  #first;

  /**
   * @param {string} path
   * @param {URLSearchParams} parameters
   * @param {AbortSignal} signal Aborted when the page is left.
   * @param {Feed<Overview>} overview
   * @param {Overview} first
   */
  constructor(path, parameters, signal, overview, first) {
    this.path = path;
    this.parameters = parameters;
    this.signal = signal;
    this.#overview = overview;
    this.#first = first;
  }

  get overview() {
    return this.#overview.data ?? this.#first;
  }

  get overviewFeed() {
    return this.#overview;
  }

  /** @param {string} name */
  get(name) {
    return this.parameters.get(name) ?? '';
  }

  /**
   * @param {string} name
   * @param {string} value
   */
  set(name, value) {
    this.parameters.set(name, value);
    history.replaceState(null, '', withQuery(`#/${this.path}`, Object.fromEntries(this.parameters)));
  }

  /**
   * Calls `draw` now, and whenever one of `feeds` changes.
   * @param {Feed<unknown>[]} feeds
   * @param {() => void} draw
   */
  watch(feeds, draw) {
    for (const feed of feeds) feed.addEventListener('change', draw, { signal: this.signal });
    draw();
  }

  /**
   * A titled section that follows its feeds, and shows their errors and the age of late data.
   * @param {string} title
   * @param {Feed<unknown>[]} feeds
   * @param {() => Child} render Returns `undefined` while there is no data.
   * @param {Child} controls
   */
  panel(title, feeds, render, controls = null) {
    const status = h('span', { class: 'status' });
    const body = h('div', { class: 'body' });
    this.watch(feeds, () => {
      const late = feeds.filter((feed) => feed.late).map((feed) => feed.ageMs);
      const error = feeds.find((feed) => feed.error)?.error;
      const content = render();
      patch(status, late.length > 0 && badge(error ? 'warn' : 'plain', `as of ${age(Math.max(...late))} ago`));
      // The banner already reports a lost connection.
      const reported = content !== undefined && error === this.#overview.error;
      patch(body, [
        error && !reported && h('p', { class: 'error', role: 'alert', 'data-key': 'error' }, error),
        h('div', { 'data-key': 'content' }, content ?? (!error && empty('Loading…'))),
      ]);
    });
    const head = h('div', { class: 'head' }, h('h2', {}, title), status, h('div', { class: 'controls' }, controls));
    return h('section', { class: 'panel', 'aria-label': title }, head, body);
  }

  /**
   * A drop-down list for the parameter `name`.
   * @param {string} label
   * @param {string} name
   * @param {[value: string, text: string][]} options The first is the default.
   * @param {() => void} changed
   */
  select(label, name, options, changed) {
    const select = h('select', { id: name }, options.map(([value, text]) => h('option', { value }, text)));
    if (options.some(([value]) => value === this.get(name))) select.value = this.get(name);
    select.addEventListener('change', () => {
      this.set(name, select.value);
      changed();
    });
    return { select, element: h('span', { class: 'field' }, h('label', { for: name }, label), select) };
  }

  /**
   * A text field for the parameter `search`. The key `/` focuses it.
   * @param {string} label
   * @param {() => void} changed
   */
  search(label, changed) {
    const input = h('input', { type: 'search', 'aria-label': label, placeholder: label, 'aria-keyshortcuts': '/', spellcheck: 'false' });
    input.value = this.get('search');
    let timer = 0;
    input.addEventListener('input', () => {
      clearTimeout(timer);
      timer = setTimeout(() => {
        if (this.signal.aborted) return;
        this.set('search', input.value);
        changed();
      }, 150);
    });
    return input;
  }

  /**
   * A list that the server searches and pages.
   * @template T
   * @param {string} title
   * @param {string} path
   * @param {(items: T[]) => Child} render
   */
  list(title, path, render) {
    /** @type {Feed<{items: T[], offset: number, pageSize: number, matching: number, total: number}>} */
    const feed = new Feed(this.signal, 2000);
    const load = () => feed.follow(withQuery(path, { search: this.get('search'), offset: this.get('offset') }), { keep: true });
    const go = (/** @type {number} */ offset) => {
      this.set('offset', offset > 0 ? String(offset) : '');
      load();
    };
    const range = h('span', { class: 'muted', role: 'status' });
    const buttons = /** @type {const} */ ([['Previous', -1], ['Next', 1]]).map(([text, step]) => {
      const button = h('button', { type: 'button' }, text);
      const target = () => {
        const { offset = 0, pageSize = 0, matching = 0 } = feed.data ?? {};
        const next = offset + step * pageSize;
        return next >= 0 && next < matching ? next : undefined;
      };
      button.addEventListener('click', () => go(target() ?? feed.data?.offset ?? 0));
      // A disabled button would lose the focus.
      this.watch([feed], () => button.setAttribute('aria-disabled', String(target() === undefined)));
      return button;
    });
    load();
    const noun = title.toLowerCase();
    return this.panel(title, [feed], () => {
      if (!feed.data) return undefined;
      const { items, offset, matching, total } = feed.data;
      patch(range, matching > 0 && `${count(offset + 1)}–${count(offset + items.length)} of ${count(matching)}`);
      if (matching > 0) return render(items);
      return empty(total > 0 ? `No ${noun} match the search.` : `There are no ${noun}.`);
    }, [this.search(`Search ${noun}`, () => go(0)), range, buttons]);
  }

  /**
   * Every zone, under a name that is unique in the topology. The local cluster's come first.
   * @returns {{zone: string, cluster: string}[]}
   */
  zones() {
    const { clusters } = this.overview;
    return clusters.flatMap(({ name, region, zones }) => zones.map((zone) => {
      const repeats = clusters.some((other) => other.region !== region && other.zones.includes(zone));
      return { zone: repeats ? `${region}:${zone}` : zone, cluster: name };
    }));
  }

  /** Says that a figure covers one of several replicas. */
  replicaNote() {
    const { node, replicas } = this.overview;
    return replicas > 1 && h('p', { class: 'foot' }, muted(`Only the clients of ${node}, one of ${replicas} replicas, are included.`));
  }
}

/** @param {string} service */
export const serviceLink = (service) => h('a', { href: withQuery('#/service', { name: service }) }, service);
