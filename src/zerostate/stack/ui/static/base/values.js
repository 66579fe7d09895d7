// @ts-check
// Attribute tables, long lists and long strings, truncated with a "show more" button.

/** @import { KeyValue } from "./otlp.js" */
import { h, outside, shownName } from "./dom.js";
import { cut, plural, visibleLines } from "./format.js";
import { readable } from "./otlp.js";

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
    const { type, text } = readable(kv.value);
    const size = type === "bytes" ? `${plural(text.length / 2, "byte")} ` : "";
    const value = h("td", { class: `value ${type}` }, size && h("small", {}, size), longText(text));
    return h("tr", {}, h("th", { scope: "row" }, keyOf(kv.key)), value);
  };
  fillInSteps(body, sorted, row);
  table.append(body);
  return table;
}

/** @param {string} key Wraps after dots and underscores instead of mid-word. */
function keyOf(key) {
  const element = outside(key, "", "empty key");
  if (key) element.replaceChildren(...shownName(key).split(/(?<=[._])/).flatMap((part) => [part, h("wbr")]));
  return element;
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} draw
 */
export function limited(items, draw) {
  const list = h("ul", { class: "items" });
  fillInSteps(list, items, draw);
  return list;
}

/**
 * @template T
 * @param {HTMLElement} parent
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} draw
 */
function fillInSteps(parent, items, draw) {
  parent.append(...items.slice(0, MAX_ITEMS).map(draw));
  const rest = items.slice(MAX_ITEMS);
  if (!rest.length) return;
  const button = h("button", { type: "button", class: "link" }, `Show ${rest.length} more`);
  const holder = parent instanceof HTMLUListElement ? h("li", {}, button) : h("tr", {}, h("td", { colspan: 2 }, button));
  button.addEventListener("click", () => {
    holder.remove();
    fillInSteps(parent, rest, draw);
  });
  parent.append(holder);
}

/**
 * @param {string} text Untrusted text.
 * @param {string} [absent] Placeholder for an empty string.
 */
export function longText(text, absent = "empty") {
  if (!text) return h("span", { class: "nothing" }, absent);
  const shown = visibleLines(text);
  if (text.length <= MAX_VALUE_CHARS) return h("bdi", { class: "text" }, shown);
  const short = h("bdi", { class: "text" }, cut(shown, MAX_VALUE_CHARS));
  const button = h("button", { type: "button", class: "link" }, `Show all ${plural(text.length, "character")}`);
  button.addEventListener("click", () => {
    short.textContent = shown;
    button.remove();
  });
  return h("span", {}, short, " ", button);
}
