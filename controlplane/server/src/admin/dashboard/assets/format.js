// Numbers and names as the dashboard shows them.

/** @typedef {{region: string, zone: string | null, cluster: string}} Locality */

export const NONE = '–';

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });

/** @param {number} value */
export const count = (value) => WHOLE.format(value);

/**
 * @param {number} value
 * @param {string} noun
 */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number | null | undefined} value Requests per second. */
export function rate(value) {
  if (value === null || value === undefined) return NONE;
  return `${value > 0 && value < 0.95 ? Math.max(value, 0.1).toFixed(1) : count(Math.abs(value))} rps`;
}

/**
 * Rounding never turns some into none, or nearly all into all.
 * @param {number | null | undefined} fraction
 */
export function percent(fraction) {
  if (fraction === null || fraction === undefined || !Number.isFinite(fraction)) return NONE;
  const value = Math.round(Math.max(fraction, 0) * 1e8) / 1e6;
  if (value > 0 && value < 0.1) return '<0.1%';
  if (value > 99 && value < 100) return `${Math.min(value, 99.9).toFixed(1)}%`;
  return `${value > 0 && value < 0.95 ? value.toFixed(1) : count(value)}%`;
}

/** @param {number} milliseconds */
export function age(milliseconds) {
  const seconds = Math.floor(Math.max(milliseconds, 0) / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} d`;
}

/**
 * In the viewer's time zone, with the date unless it is today.
 * @param {string} timestamp
 */
export function time(timestamp) {
  const at = new Date(timestamp);
  const day = at.toDateString() === new Date().toDateString() ? '' : `${at.toLocaleDateString('en', { month: 'short', day: 'numeric' })} `;
  return day + at.toLocaleTimeString('en', { hourCycle: 'h23' });
}

/** @param {Locality} place */
export const locality = (place) => `${place.zone ?? place.region}/${place.cluster}`;

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} value
 */
export const sum = (items, value) => items.reduce((total, item) => total + value(item), 0);
