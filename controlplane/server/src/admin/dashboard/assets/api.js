// Reads the admin API. The dashboard sends nothing but GET.

const TIMEOUT_MS = 30_000;
/** A feed waits at least this many times as long as its last request took. */
const BACKOFF = 5;
const LONGEST_WAIT_MS = 10_000;
/** Data that is this much older than its feed's interval is shown with its age. */
const LATE_MS = 3000;

/** Fires `unauthenticated`, with the server's message as its detail. */
export const session = new EventTarget();

/**
 * Keeps the token for this tab. Unlike a cookie, it is not sent to other ports of the same host.
 * @param {string} token
 */
export const setToken = (token) => sessionStorage.setItem('token', token);

export const hasToken = () => Boolean(sessionStorage.getItem('token'));

/**
 * @param {string} path
 * @param {Record<string, string | undefined>} parameters Empty ones are left out.
 */
export function withQuery(path, parameters) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value) query.set(name, value);
  return query.size > 0 ? `${path}?${query}` : path;
}

/**
 * @param {string} path Below `/api/v1/`.
 * @param {AbortSignal} signal
 * @returns {Promise<unknown>}
 */
export async function get(path, signal) {
  const token = sessionStorage.getItem('token');
  let response, text;
  try {
    response = await fetch(`api/v1/${path}`, {
      // A header cannot hold other characters.
      headers: token ? { authorization: `Bearer ${token.replace(/[^\x20-\x7e]/g, '?')}` } : {},
      cache: 'no-store',
      signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
    });
    text = await response.text();
  } catch (cause) {
    throw new Error('the control plane does not answer', { cause });
  }
  if (response.ok) return JSON.parse(text);
  const isJson = response.headers.get('content-type') === 'application/json';
  const message = isJson ? String(JSON.parse(text).error) : text.slice(0, 300) || `HTTP status ${response.status}`;
  if (response.status === 401) session.dispatchEvent(new CustomEvent('unauthenticated', { detail: message }));
  throw new Error(message);
}

/**
 * The latest answer to a request that is repeated while the tab is visible. An error keeps the last answer. Fires `change`
 * after each request, and every second while its data is late.
 * @template T
 */
export class Feed extends EventTarget {
  /** @type {T | undefined} */
  data;
  /** @type {string | undefined} */
  error;
  /** Makes one request. */
  load = get;
  #computedAt = 0;
  #receivedAt = 0;
  #path = '';
  #everyMs;
  #signal;
  #current = new AbortController();

  /**
   * @param {AbortSignal} signal Ends the feed.
   * @param {number} everyMs With `Infinity`, each path is requested once.
   * @param {string} [path]
   */
  constructor(signal, everyMs, path) {
    super();
    this.#signal = signal;
    this.#everyMs = everyMs;
    const timer = setInterval(() => this.late && this.#changed(), 1000);
    signal.addEventListener('abort', () => clearInterval(timer));
    if (path) this.follow(path);
  }

  /** Includes the time for which the server has cached the data. */
  get ageMs() {
    return Date.now() - this.#computedAt;
  }

  get late() {
    const limit = Number.isFinite(this.#everyMs) ? this.#everyMs + LATE_MS : LATE_MS;
    return this.data !== undefined && (this.error !== undefined || this.ageMs > limit);
  }

  /** Whether the server fails or has stopped answering, as opposed to answering from its cache. */
  get interrupted() {
    return this.error !== undefined || (this.data !== undefined && Date.now() - this.#receivedAt > this.#everyMs + 2 * LATE_MS);
  }

  /**
   * Switches to another request.
   * @param {string} path
   * @param {{keep?: boolean}} options `keep` shows the old data until the new has arrived.
   */
  follow(path, { keep = false } = {}) {
    if (path === this.#path && Number.isFinite(this.#everyMs)) return;
    this.#path = path;
    this.#current.abort();
    this.#current = new AbortController();
    if (!keep) {
      this.data = this.error = undefined;
      this.#changed();
    }
    if (path) void this.#poll(path, AbortSignal.any([this.#signal, this.#current.signal]));
  }

  /**
   * @param {string} path
   * @param {AbortSignal} signal
   */
  async #poll(path, signal) {
    while (!signal.aborted) {
      const started = Date.now();
      try {
        const answer = /** @type {T & {ageMs?: number}} */ (await this.load(path, signal));
        if (signal.aborted) return;
        this.#receivedAt = Date.now();
        this.#computedAt = this.#receivedAt - (answer.ageMs ?? 0);
        this.data = answer;
        this.error = undefined;
      } catch (error) {
        if (signal.aborted) return;
        this.error = error instanceof Error ? error.message : String(error);
      }
      this.#changed();
      if (!Number.isFinite(this.#everyMs)) return;
      // An answer with an age comes from the server's cache, which limits the cost itself.
      const cached = this.error === undefined && Object.hasOwn(Object(this.data), 'ageMs');
      const wait = cached ? 0 : Math.min(BACKOFF * (Date.now() - started), LONGEST_WAIT_MS);
      await new Promise((resolve) => setTimeout(resolve, Math.max(this.#everyMs, wait)));
      while (document.hidden) {
        await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
      }
    }
  }

  #changed() {
    this.dispatchEvent(new Event('change'));
  }
}
