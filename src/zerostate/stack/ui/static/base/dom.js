// @ts-check
// DOM construction helpers. Untrusted text only ever becomes a text node or the value of a safe
// attribute; the UI never parses it as markup.

import { escapeName, truncate } from "./format.js";
import { withPrefix } from "./prefix.js";
import { readableName } from "./readable_names.js";

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {string | number | boolean | null | undefined | EventListener} Prop */

/**
 * Create an HTML element. Properties that start with "on" become event listeners and the rest
 * attributes; `false`, `null` and `undefined` are omitted.
 *
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, Prop>} [props]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[T]}
 */
export function h(tag, props = {}, ...children) {
  return populate(document.createElement(tag), props, children);
}

/**
 * Create an SVG element.
 *
 * @param {string} tag
 * @param {Record<string, Prop>} [props] As in `h`.
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, props = {}, ...children) {
  return /** @type {SVGElement} */ (
    populate(document.createElementNS("http://www.w3.org/2000/svg", tag), props, children)
  );
}

/**
 * @template {Element} T
 * @param {T} element
 * @param {Record<string, Prop>} props
 * @param {Child[]} children
 */
function populate(element, props, children) {
  for (const [name, value] of Object.entries(props)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else if (name === "href") element.setAttribute(name, withPrefix(String(value)));
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of children) {
    if (child === null || child === undefined || child === false) continue;
    element.append(typeof child === "number" ? String(child) : child);
  }
  return element;
}

/** @returns {Promise<void>} Resolves after the next paint. */
export function afterPaint() {
  // Background tabs get no animation frames.
  if (document.hidden) return Promise.resolve();
  return new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
}

/** Longer names are truncated. */
const MAX_NAME_CHARS = 300;

/**
 * Render untrusted text, isolated so that right-to-left text cannot reorder its surroundings.
 *
 * @param {string} text
 * @param {string} [className]
 * @param {string} [placeholder] Placeholder for an empty string.
 */
export function untrustedText(text, className = "", placeholder = "unnamed") {
  if (!text) return h("span", { class: `${className} nothing` }, placeholder);
  const shown = displayName(text);
  return h("bdi", { class: className, title: shown }, shown);
}

/**
 * Render an operation or a statement in its readable form. The tooltip has the recorded one.
 *
 * @param {string} name
 * @param {string} [className]
 * @param {string} [placeholder] Placeholder for an empty string.
 */
export function untrustedName(name, className = "", placeholder = "unnamed") {
  const element = untrustedText(name && readableName(name), className, placeholder);
  if (name) element.title = displayName(name);
  return element;
}

/**
 * @param {string} text An untrusted name.
 * @returns {string} The escaped and truncated name, for a `bdi` element.
 */
export function displayName(text) {
  return truncate(escapeName(text), MAX_NAME_CHARS);
}

/**
 * Render a message whose commands are in backticks.
 *
 * @param {string} text
 */
export function codeSpans(text) {
  return text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));
}

/**
 * Create a button that copies `text`. Place it directly after the element that shows the text.
 *
 * @param {string | (() => string)} text
 * @param {string} description Description of the text, for screen readers.
 */
export function copyButton(text, description, label = "Copy") {
  const button = h(
    "button",
    { type: "button", class: "copy", "aria-label": `Copy ${description}` },
    label,
  );
  button.addEventListener("click", async (event) => {
    event.stopPropagation();
    const done = await writeClipboard(typeof text === "string" ? text : text());
    if (!done && button.previousElementSibling)
      getSelection()?.selectAllChildren(button.previousElementSibling);
    button.textContent = done ? "Copied" : "Press Ctrl+C";
    setTimeout(() => (button.textContent = label), 1500);
  });
  return button;
}

/**
 * @param {string} text
 * @returns {Promise<boolean>}
 */
async function writeClipboard(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // The Clipboard API requires HTTPS or loopback; the user must copy manually.
    return false;
  }
}

/**
 * Render an empty state or error message in place of content.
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
