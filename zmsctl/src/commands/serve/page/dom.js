// Builds elements and updates the document. Text only ever becomes a text node, so no name can become markup.

/**
 * @typedef {Node | string | null | undefined | false} Content
 * @typedef {Content | Content[]} Child
 * @typedef {Record<string, string | number | null | undefined | false>} Attributes
 */

/** Control characters and bidirectional overrides, with which one name could pass for another. */
const INVISIBLE = /[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu;

/** @param {string} char */
const codePoint = (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;

/** @param {Child[]} children */
function nodes(children) {
  return children.flat().flatMap((child) => {
    if (!child) return [];
    return typeof child === 'string' ? document.createTextNode(child.replace(INVISIBLE, codePoint)) : child;
  });
}

/** @type {(element: Element, attributes: Attributes, children: Child[]) => Element} */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value || value === 0) element.setAttribute(name, String(value));
  }
  element.append(...nodes(children));
  return element;
}

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/**
 * Returns the address of a view. Empty parameters are left out.
 * @type {(view: string, params?: Record<string, string | undefined>) => string}
 */
export function href(view, params = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value) query.set(name, value);
  }
  return query.size > 0 ? `#${view}?${query}` : `#${view}`;
}

/** @type {(kind: 'topic' | 'group', name: string) => Element} */
export const entryLink = (kind, name) => html('a', { href: href(kind, { name }) }, name);

/**
 * Makes `children` the content of `parent`. Existing nodes are changed in place, which keeps focus and selection.
 * @type {(parent: Element, ...children: Child[]) => void}
 */
export function patch(parent, ...children) {
  const wanted = nodes(children);
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) {
      parent.append(node);
    } else if (old.nodeName !== node.nodeName) {
      old.replaceWith(node);
    } else if (old instanceof Element && node instanceof Element) {
      patchElement(old, node);
    } else if (old.nodeValue !== node.nodeValue) {
      old.nodeValue = node.nodeValue;
    }
  });
}

/** @type {(old: Element, wanted: Element) => void} */
function patchElement(old, wanted) {
  // What the viewer has opened stays open.
  if (old.hasAttribute('open') && old.getAttribute('data-key') === wanted.getAttribute('data-key')) {
    wanted.setAttribute('open', '');
  }
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old instanceof HTMLInputElement && old !== document.activeElement) old.value = old.defaultValue;
  patch(old, [...wanted.childNodes]);
}
