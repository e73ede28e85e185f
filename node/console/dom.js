// Builds elements and updates the page in place.
//
// Invariant: strings become text nodes or attribute values, and are never parsed as HTML.

/** @typedef {Node | string | false} Child */
/** @typedef {Record<string, string | number | false>} Attributes */

/**
 * @param {Element} element
 * @param {Attributes} attributes Those that are `false` are omitted.
 * @param {Child[]} children
 * @returns {Element}
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, String(value));
  }
  element.append(...children.filter((child) => child !== false));
  return element;
}

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * A coloured dot with a label, so that colour is never the only signal.
 * @type {(tone: string, text: string) => Element}
 */
export const badge = (tone, text) => html("span", { class: `badge ${tone}` }, text);

/**
 * A list of labelled figures.
 * @type {(pairs: [string, Child][]) => Element}
 */
export const figures = (pairs) =>
  html(
    "dl",
    {},
    ...pairs.map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value))),
  );

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element ${id}`);
  return element;
}

/**
 * Sets an element's content. Unchanged nodes stay, and with them the focus, selection and scroll position.
 * @param {string} id
 * @param {...Child} children
 * @returns {void}
 */
export function show(id, ...children) {
  patch(byId(id), html("div", {}, ...children));
}

/**
 * @param {Element} current
 * @param {Element} wanted
 * @returns {void}
 */
function patch(current, wanted) {
  const olds = [...current.childNodes];
  const news = [...wanted.childNodes];
  olds.slice(news.length).forEach((old) => old.remove());
  news.forEach((next, index) => {
    const old = olds[index];
    if (!old) {
      current.append(next);
    } else if (old instanceof Element && next instanceof Element && old.tagName === next.tagName) {
      for (const name of old.getAttributeNames()) {
        if (!next.hasAttribute(name)) old.removeAttribute(name);
      }
      for (const { name, value } of next.attributes) {
        if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      }
      patch(old, next);
    } else if (!old.isEqualNode(next)) {
      old.replaceWith(next);
    }
  });
}
