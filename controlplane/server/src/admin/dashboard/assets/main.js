// The frame around the pages: navigation, the connection's state, the theme and the token.

import { Feed, hasToken, session, setToken } from './api.js';
import { clients } from './clients.js';
import { badge, empty, h, muted, patch } from './dom.js';
import { drains } from './drains.js';
import { events } from './events.js';
import { age } from './format.js';
import { dated } from './incidents.js';
import { overview } from './overview.js';
import { Page } from './page.js';
import { service, services } from './services.js';
import { whatIf } from './what-if.js';

/** @import { Child } from './dom.js' */
/** @import { Overview } from './page.js' */

/** @type {{path: string, title: string, render: (page: Page) => Child, under?: string}[]} */
const PAGES = [
  { path: '', title: 'Overview', render: overview },
  { path: 'services', title: 'Services', render: services },
  { path: 'service', title: 'Service', render: service, under: 'services' },
  { path: 'clients', title: 'Clients', render: clients },
  { path: 'drains', title: 'Drains', render: drains },
  { path: 'events', title: 'Events', render: events },
  { path: 'what-if', title: 'What-if', render: whatIf },
];

const [main, nav, connection, banner, outages, theme] = ['main', 'nav', '#connection', '#banner', '#outages', '#theme']
  .map((selector) => /** @type {HTMLElement} */ (document.querySelector(selector)));

let signedIn = new AbortController();
/** @type {AbortController | undefined} */
let shown;
/** @type {Feed<Overview>} */
let feed;

/** Moves a token from the link into the session, so that it is not bookmarked or shared. */
function takeToken() {
  const token = /^#token=(.+)/.exec(location.hash)?.[1];
  if (!token) return false;
  setToken(token);
  history.replaceState(null, '', '#/');
  return true;
}

function start() {
  signedIn.abort();
  signedIn = new AbortController();
  shown = undefined;
  feed = new Feed(signedIn.signal, 1000, 'dashboard/overview');
  feed.addEventListener('change', () => {
    showConnection();
    patch(outages, dated(feed.data?.outages ?? []));
    if (!shown) showPage();
  });
}

function showConnection() {
  const { data, error, interrupted, ageMs } = feed;
  const replica = data && (data.replicas > 1 ? `${data.cluster}/${data.node}` : data.cluster);
  const state = interrupted ? badge('bad', 'Disconnected') : feed.late ? badge('warn', `${age(ageMs)} old`) : badge('good', 'Live');
  patch(connection, data && [muted(`${data.topology} · seen from `, h('b', {}, replica)), state]);
  connection.title = data ? `Portolan ${data.version}` : '';
  // Screen readers announce the banner once, and not each second of its age.
  patch(banner, interrupted && h('p', {}, `No updates: ${error ?? 'the control plane does not answer'}. `,
    data && h('span', { 'aria-hidden': 'true' }, `This data is ${age(ageMs)} old. `), 'Retrying.'));
  document.body.classList.toggle('stale', interrupted);
}

function showPage() {
  if (!feed.data || signedIn.signal.aborted) return;
  shown?.abort();
  shown = new AbortController();
  const [, path = '', query = ''] = /^#\/([^?]*)\??(.*)/.exec(location.hash) ?? [];
  const current = PAGES.find((it) => it.path === path);
  patch(nav, PAGES.filter((it) => !it.under).map((it) =>
    h('a', { href: `#/${it.path}`, 'aria-current': it.path === (current?.under ?? path) && 'page' }, it.title)));
  const title = current?.title ?? 'Not found';
  document.title = `${title} · ${feed.data.cluster} · Portolan`;
  const page = new Page(path, new URLSearchParams(query), AbortSignal.any([shown.signal, signedIn.signal]), feed, feed.data);
  const content = current?.render(page) ?? empty('There is no such page.');
  main.replaceChildren(h('div', { class: 'page' }, h('h1', { class: 'unseen' }, title), content));
}

/** @param {string} message */
function askForToken(message) {
  if (signedIn.signal.aborted) return;
  signedIn.abort();
  for (const element of [nav, connection, banner, outages]) patch(element, null);
  document.body.classList.remove('stale');
  const input = h('input', { id: 'token', type: 'password', required: '', autocomplete: 'off' });
  const form = h('form', { class: 'panel sign-in' },
    h('h1', {}, 'Sign in'),
    h('p', {}, muted('Enter an admin API token, or open the link that ', h('code', {}, 'portolan dashboard'), ' prints. The role ',
      h('code', {}, 'read'), ' is enough. The token is kept until you close this tab.')),
    hasToken() && h('p', { class: 'error', role: 'alert' }, `Refused: ${message}.`),
    h('label', { for: 'token' }, 'Token'), input, h('button', { class: 'primary' }, 'Sign in'));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    setToken(input.value.trim());
    start();
  });
  main.replaceChildren(form);
  input.focus();
}

/** @param {string} choice */
function setTheme(choice) {
  localStorage.setItem('theme', choice);
  document.documentElement.dataset.theme = choice;
  theme.textContent = `Theme: ${choice}`;
}

setTheme(localStorage.getItem('theme') ?? 'auto');
theme.addEventListener('click', () => setTheme({ auto: 'light', light: 'dark' }[localStorage.getItem('theme') ?? ''] ?? 'auto'));
session.addEventListener('unauthenticated', (event) => askForToken(/** @type {CustomEvent<string>} */ (event).detail));
addEventListener('hashchange', () => {
  if (takeToken()) return start();
  showPage();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
addEventListener('keydown', (event) => {
  const search = main.querySelector('input[type=search]');
  if (event.key !== '/' || event.target instanceof HTMLInputElement || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});
takeToken();
start();
