// @ts-check
// Attribute tables, long lists and long strings, truncated with a "show more" button.

/** @import { KeyValue } from "./otlp.js" */
import { displayName, h, untrustedText } from "./dom.js";
import { escapeValue, plural, truncate } from "./format.js";
import { displayValue } from "./otlp.js";

/** Characters shown before a value is expanded. */
const MAX_VALUE_CHARS = 300;

/** Attributes, events or links rendered per batch. */
export const MAX_ITEMS = 200;

/**
 * Render a collapsible section, or return null if it is empty.
 *
 * @param {string} title
 * @param {Node} content
 * @param {number} count
 */
export function section(title, content, count) {
  if (!count) return null;
  const head = h("summary", {}, title, h("span", { class: "count" }, count));
  return h("details", { open: true, class: "part" }, head, content);
}

/** @param {KeyValue[]} attributes */
export function attributeTable(attributes) {
  const sorted = [...attributes].sort((a, b) => (a.key < b.key ? -1 : 1));
  const table = h("table", { class: "attributes" });
  const body = h("tbody");
  const row = (/** @type {KeyValue} */ kv) => {
    const { type, text } = displayValue(kv.value);
    const size = type === "bytes" ? `${plural(text.length / 2, "byte")} ` : "";
    const value = h("td", { class: `value ${type}` }, size && h("small", {}, size), longText(text));
    return h("tr", {}, h("th", { scope: "row" }, keyOf(kv.key)), value);
  };
  appendInBatches(body, sorted, row);
  table.append(body);
  return table;
}

/** @param {string} key Wraps after dots and underscores instead of mid-word. */
function keyOf(key) {
  const element = untrustedText(key, "", "empty key");
  if (key) element.replaceChildren(...displayName(key).split(/(?<=[._])/).flatMap((part) => [part, h("wbr")]));
  return element;
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} draw
 */
export function batchedList(items, draw) {
  const list = h("ul", { class: "items" });
  appendInBatches(list, items, draw);
  return list;
}

/**
 * @template T
 * @param {HTMLElement} parent
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} draw
 */
function appendInBatches(parent, items, draw) {
  parent.append(...items.slice(0, MAX_ITEMS).map(draw));
  const rest = items.slice(MAX_ITEMS);
  if (!rest.length) return;
  const button = h("button", { type: "button", class: "link" }, `Show ${rest.length} more`);
  const holder = parent instanceof HTMLUListElement ? h("li", {}, button) : h("tr", {}, h("td", { colspan: 2 }, button));
  button.addEventListener("click", () => {
    holder.remove();
    appendInBatches(parent, rest, draw);
  });
  parent.append(holder);
}

/**
 * @param {string} text Untrusted text.
 * @param {string} [placeholder] Placeholder for an empty string.
 */
export function longText(text, placeholder = "empty") {
  if (!text) return h("span", { class: "nothing" }, placeholder);
  const shown = escapeValue(text);
  if (text.length <= MAX_VALUE_CHARS) return h("bdi", { class: "text" }, shown);
  const short = h("bdi", { class: "text" }, truncate(shown, MAX_VALUE_CHARS));
  const button = h("button", { type: "button", class: "link" }, `Show all ${plural(text.length, "character")}`);
  button.addEventListener("click", () => {
    short.textContent = shown;
    button.remove();
  });
  return h("span", {}, short, " ", button);
}
