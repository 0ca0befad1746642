// Builds and updates elements. Strings only ever become text nodes or attribute values, never markup.

/** @typedef {Node | string | number | null | undefined | false | Children} Child */
/** @typedef {Child[]} Children */
/** @typedef {'good' | 'warn' | 'bad' | 'info' | 'plain'} Tone */

/** Characters that are invisible, or that would reorder the text around them. */
const MISLEADING = /(?![\n\t])[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu;

/**
 * @param {Child} child
 * @returns {Node[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child instanceof Node) return [child];
  if (child === null || child === undefined || child === false) return [];
  return [new Text(String(child).replace(MISLEADING, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, '0')}`))];
}

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Record<string, string | number | false | undefined>} attributes `false` and `undefined` are left out.
 * @param {Children} children
 */
export const h = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/**
 * @param {'svg' | 'path' | 'title'} tag
 * @param {Record<string, string>} attributes
 * @param {Children} children
 */
export const svg = (tag, attributes, ...children) => fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/**
 * @template {Element} E
 * @param {E} element
 * @param {Record<string, string | number | false | undefined>} attributes
 * @param {Children} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  element.append(...nodes(children));
  return element;
}

/**
 * Makes the children of `parent` equal to `content` in place, which keeps focus, selection, scrolling and open details.
 * Listeners are not carried over. Elements with different `data-key` values are never merged.
 * @param {Element} parent
 * @param {Child} content
 */
export function patch(parent, content) {
  const wanted = nodes(content);
  const key = (/** @type {Node} */ node) => (node instanceof HTMLElement ? node.dataset.key : undefined);
  const keyed = new Map([...parent.children].map((child) => [key(child), child]));
  const focused = document.activeElement;
  wanted.forEach((next, index) => {
    const here = parent.childNodes.item(index);
    const old = key(next) === undefined ? here : keyed.get(key(next));
    keyed.delete(key(next));
    if (!old || old.nodeName !== next.nodeName || key(old) !== key(next)) {
      parent.insertBefore(next, here);
      return;
    }
    if (old !== here) parent.insertBefore(old, here);
    if (!old.isEqualNode(next)) update(old, next);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * @param {Node} old
 * @param {Node} next
 */
function update(old, next) {
  if (!(old instanceof Element && next instanceof Element)) {
    old.nodeValue = next.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) old.setAttribute(name, value);
  patch(old, [...next.childNodes]);
}

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export const badge = (tone, text) => h('span', { class: `badge ${tone}` }, text);

/** @param {Children} text */
export const empty = (...text) => h('p', { class: 'empty' }, text);

/** @param {Children} text */
export const muted = (...text) => h('span', { class: 'muted' }, text);

/** @param {string[]} sentences */
export const notes = (sentences) => sentences.length > 0 && h('ul', { class: 'notes' }, sentences.map((it) => h('li', {}, it)));

/**
 * @param {number} fraction
 * @param {Tone} tone
 */
export const bar = (fraction, tone = 'info') => h('progress', { class: tone, value: fraction, 'aria-hidden': 'true' });

/**
 * A headline figure.
 * @param {string} label
 * @param {Child} value
 * @param {Child} detail
 * @param {Tone} tone
 */
export const stat = (label, value, detail, tone = 'plain') =>
  h('div', { class: `stat ${tone}` }, h('span', {}, label), h('strong', {}, value), muted(detail));

/**
 * A container that scrolls, also by keyboard.
 * @param {string} label
 * @param {Child} content
 */
export const scroller = (label, content) => h('div', { class: 'scroller', role: 'group', 'aria-label': label, tabindex: 0 }, content);

/**
 * @template T
 * @param {string} label
 * @param {T[]} items
 * @param {[title: string, cell: (item: T) => Child, style?: 'number' | 'prose'][]} columns
 * @param {(item: T) => string | number} [key] Identifies a row that may move.
 */
export function table(label, items, columns, key) {
  const head = columns.map(([title, , style]) => h('th', { scope: 'col', class: style }, title));
  const rows = items.map((item) =>
    h('tr', { 'data-key': key?.(item) }, columns.map(([title, cell, style]) => h('td', { class: style, 'data-title': title }, cell(item)))));
  return scroller(label, h('table', {}, h('thead', {}, h('tr', {}, head)), h('tbody', {}, rows)));
}
