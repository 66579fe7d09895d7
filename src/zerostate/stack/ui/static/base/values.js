// @ts-check
// Attribute tables, long lists and long strings, truncated with a "show more" button.

/** @import { KeyValue } from "../../responses.js" */
import { displayName, h, untrustedText } from "./dom.js";
import { escapeValue, plural, truncate } from "./format.js";
import { displayValue } from "./otlp.js";
import { stackTrace } from "./stack_trace.js";

/** Characters shown before a value is expanded. */
const MAX_VALUE_CHARS = 300;

/** The same limit for formatted JSON, much of which is indentation. */
const MAX_JSON_CHARS = 600;

/** Deeper JSON is not indented further, so that its size stays linear. */
const MAX_JSON_INDENT = 16;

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

/**
 * @param {KeyValue[]} attributes
 * @param {(attribute: KeyValue) => Node | false} [action] Renders a control beside a value.
 */
export function attributeTable(attributes, action) {
  const sorted = [...attributes].sort((a, b) => (a.key < b.key ? -1 : 1));
  const table = h("table", { class: "attributes" });
  const body = h("tbody");
  const row = (/** @type {KeyValue} */ kv) => {
    const { type, text } = displayValue(kv.value);
    if (kv.key === "exception.stacktrace" && text)
      return h("tr", {}, h("td", { colspan: 2 }, stackTrace(text)));
    const size = type === "bytes" ? `${plural(text.length / 2, "byte")} ` : "";
    const json = type === "string" && formatJson(text);
    const value = h(
      "td",
      { class: `value ${type}` },
      action?.(kv) ?? false,
      size && h("small", {}, size),
      json ? longText(json, "", MAX_JSON_CHARS) : longText(text),
    );
    return h("tr", {}, h("th", { scope: "row" }, keyOf(kv.key)), value);
  };
  appendInBatches(body, sorted, row);
  table.append(body);
  return table;
}

/** @param {string} key Wraps after dots and underscores instead of mid-word. */
function keyOf(key) {
  const element = untrustedText(key, "", "empty key");
  if (key)
    element.replaceChildren(
      ...displayName(key)
        .split(/(?<=[._])/)
        .flatMap((part) => [part, h("wbr")]),
    );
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
  const holder =
    parent instanceof HTMLUListElement
      ? h("li", {}, button)
      : h("tr", {}, h("td", { colspan: 2 }, button));
  button.addEventListener("click", () => {
    holder.remove();
    appendInBatches(parent, rest, draw);
  });
  parent.append(holder);
}

/**
 * @param {string} text Untrusted text.
 * @param {string} [placeholder] Placeholder for an empty string.
 * @param {number} [maxChars]
 */
export function longText(text, placeholder = "empty", maxChars = MAX_VALUE_CHARS) {
  if (!text) return h("span", { class: "nothing" }, placeholder);
  const shown = escapeValue(text);
  if (text.length <= maxChars) return h("bdi", { class: "text" }, shown);
  const short = h("bdi", { class: "text" }, truncate(shown, maxChars));
  const button = h(
    "button",
    { type: "button", class: "link" },
    `Show all ${plural(text.length, "character")}`,
  );
  button.addEventListener("click", () => {
    short.textContent = shown;
    button.remove();
  });
  return h("span", {}, short, " ", button);
}

/**
 * Indent a JSON object or array. Tokens are copied, because parsing would round large integers and
 * drop duplicate keys.
 *
 * @param {string} text
 * @returns {string | null} null for any other text.
 */
export function formatJson(text) {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_JSON_INDENT))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + newLine();
    if (token === "}" || token === "]") return newLine() + token;
    return token === ":" ? ": " : token.trim();
  });
}
