// @ts-check
// The one way to make elements. Text from spans only ever becomes a text node or the
// value of a harmless attribute: nothing here, or anywhere, parses it as markup.

import { cut, visible } from "./format.js";

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {string | number | boolean | null | undefined | EventListener} Prop */

/**
 * Make an element. A property that starts with "on" is an event listener, every other
 * one an attribute; `false`, `null` and `undefined` leave it out.
 *
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, Prop>} [props]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[T]}
 */
export function h(tag, props = {}, ...children) {
  return filled(document.createElement(tag), props, children);
}

/**
 * Make an element of a drawing.
 *
 * @param {string} tag
 * @param {Record<string, Prop>} [props] As in `h`.
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, props = {}, ...children) {
  return /** @type {SVGElement} */ (filled(document.createElementNS("http://www.w3.org/2000/svg", tag), props, children));
}

/**
 * @template {Element} T
 * @param {T} element
 * @param {Record<string, Prop>} props
 * @param {Child[]} children
 */
function filled(element, props, children) {
  for (const [name, value] of Object.entries(props)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of children) {
    if (child === null || child === undefined || child === false) continue;
    element.append(typeof child === "number" ? String(child) : child);
  }
  return element;
}

/** @returns {Promise<void>} Resolves once the reader sees what is in the document now. */
export function painted() {
  // A tab in the background has no frames.
  if (document.hidden) return Promise.resolve();
  return new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
}

/** Longest name that is drawn, in characters; more is no name that anybody reads. */
const MAX_NAME_CHARS = 300;

/**
 * A name from outside, set apart so that right-to-left text in it cannot reorder ours.
 *
 * @param {string} text
 * @param {string} [className]
 * @param {string} [absent] What to say when it is empty.
 */
export function outside(text, className = "", absent = "unnamed") {
  if (!text) return h("span", { class: `${className} nothing` }, absent);
  const shown = shownName(text);
  return h("bdi", { class: className, title: shown }, shown);
}

/**
 * @param {string} text A name from outside.
 * @returns {string} What to put into a `bdi` element for it.
 */
export function shownName(text) {
  return cut(visible(text), MAX_NAME_CHARS);
}

/**
 * A button that copies `text`, which stands just before it; says so for a moment.
 *
 * @param {string} text
 * @param {string} what Name of the thing, for screen readers.
 */
export function copyButton(text, what) {
  const button = h("button", { type: "button", class: "copy", "aria-label": `Copy ${what}` }, "Copy");
  button.addEventListener("click", async (event) => {
    event.stopPropagation();
    const done = await copied(text);
    if (!done && button.previousElementSibling) getSelection()?.selectAllChildren(button.previousElementSibling);
    button.textContent = done ? "Copied" : "Press Ctrl+C";
    setTimeout(() => (button.textContent = "Copy"), 1500);
  });
  return button;
}

/**
 * @param {string} text
 * @returns {Promise<boolean>}
 */
async function copied(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Plain http off loopback has no clipboard: leave that to the reader.
    return false;
  }
}

/**
 * A message in place of content: what is so, and what to do about it.
 *
 * @param {"empty" | "error"} kind
 * @param {string} title
 * @param {...Child} rest
 */
export function notice(kind, title, ...rest) {
  const role = kind === "error" ? "alert" : "status";
  return h(
    "section",
    { class: `notice ${kind}`, role, "data-testid": `notice-${kind}` },
    h("h2", {}, title),
    ...rest,
  );
}
