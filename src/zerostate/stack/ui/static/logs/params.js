// @ts-check
// What the address and the fields of a search for logs mean. Pure.

/** @import { KeyValue, AnyValue, Scope } from "../base/otlp.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { readable } from "../base/otlp.js";
import { address, rangeParams, readRange } from "../base/timerange.js";

/**
 * @typedef {object} Log A log record, as the API tells it.
 * @property {string} service
 * @property {string} timeUnixNano
 * @property {number} severityNumber
 * @property {string} [severityText]
 * @property {AnyValue} body
 * @property {string} [eventName]
 * @property {KeyValue[]} attributes
 * @property {string} [traceId]
 * @property {string} [spanId]
 * @property {{attributes: KeyValue[]}} resource
 * @property {Scope} scope
 * @property {number} [droppedAttributesCount]
 *
 * @typedef {object} LogSearch What is looked for.
 * @property {string} words
 * @property {string} service
 * @property {string} severity The lowest, in small letters; empty for all.
 * @property {string} attributes `key=value`, several with blanks between them.
 * @property {TimeRange} range
 */

/** Severities, the least first: what they are called, and the look of their mark. */
const SEVERITIES = /** @type {const} */ ([
  ["TRACE", "quiet"],
  ["DEBUG", "quiet"],
  ["INFO", "quiet"],
  ["WARN", "warn"],
  ["ERROR", "error"],
  ["FATAL", "error"],
]);

/** What can be chosen as the lowest severity. */
export const LOWEST = /** @type {const} */ ([
  ["", "All levels"],
  ["debug", "Debug and above"],
  ["info", "Info and above"],
  ["warn", "Warn and above"],
  ["error", "Error and above"],
  ["fatal", "Fatal"],
]);

/**
 * How severe a log record is. The number decides; some senders have a text only.
 *
 * @param {Pick<Log, "severityNumber" | "severityText">} log
 * @returns {{label: string, mark: string}} An empty label if nobody said.
 */
export function severity({ severityNumber, severityText = "" }) {
  const known = SEVERITIES[Math.floor((severityNumber - 1) / 4)];
  if (known) return { label: known[0], mark: known[1] };
  const label = severityText.toUpperCase();
  const named = SEVERITIES.find(([name]) => label.startsWith(name));
  return { label, mark: named?.[1] ?? "quiet" };
}

/**
 * What was said; for an event without a body its name.
 *
 * @param {Pick<Log, "body" | "eventName">} log
 */
export function said({ body, eventName = "" }) {
  return readable(body).text || eventName;
}

/**
 * The same on one line: of several lines the first, of a structure all.
 *
 * @param {Pick<Log, "body" | "eventName">} log
 */
export function saidInShort(log) {
  const text = said(log).trim();
  if (log.body.kvlistValue || log.body.arrayValue) return text.replace(/\n\s*/g, " ");
  const end = text.indexOf("\n");
  return end < 0 ? text : `${text.slice(0, end).trimEnd()} …`;
}

/**
 * @param {URLSearchParams} params Of the page's address.
 * @param {number} nowMs
 * @returns {LogSearch}
 */
export function readSearch(params, nowMs) {
  const text = (/** @type {string} */ name) => params.get(name) ?? "";
  return {
    words: text("words"),
    service: text("service"),
    severity: text("severity"),
    attributes: text("attributes"),
    range: readRange(params, nowMs),
  };
}

/**
 * @param {LogSearch} search
 * @returns {string} The address of its results.
 */
export function logsUrl({ range, ...fields }) {
  return address("/logs", { ...fields, ...rangeParams(range) });
}

/**
 * @param {LogSearch} search
 * @returns {Record<string, string>} What the API is asked.
 */
export function apiParams({ attributes, range, ...fields }) {
  const pairs = readPairs(attributes);
  return {
    ...fields,
    attributes: pairs.length ? JSON.stringify(Object.fromEntries(pairs)) : "",
    start: new Date(range.startMs).toISOString(),
    end: new Date(range.endMs).toISOString(),
  };
}

/**
 * Attributes as people write them: `http.route=/pay user.name="Ada L"`.
 *
 * @param {string} text
 * @returns {[string, string][]}
 */
export function readPairs(text) {
  const found = text.matchAll(/([^\s="]+)=(?:"([^"]*)"|(\S*))/g);
  return [...found].map(([, key, quoted, plain]) => [key, quoted ?? plain]);
}

/**
 * Why attributes cannot be looked for as they stand; empty if they can.
 *
 * @param {string} text
 */
export function pairsProblem(text) {
  const rest = text.replace(/[^\s="]+=(?:"[^"]*"|[^\s"]+)(?=\s|$)/g, "").trim();
  return rest ? `Invalid filter: ${rest}. Use key=value, and quote values that contain spaces.` : "";
}
