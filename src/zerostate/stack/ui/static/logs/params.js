// @ts-check
// Log search parameters and log record formatting. Pure.

/** @import { Log } from "../../responses.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { displayValue } from "../base/otlp.js";
import { buildUrl, rangeParams, readRange } from "../base/timerange.js";

/**
 * @typedef {object} LogSearch
 * @property {string} words
 * @property {string} service
 * @property {string} severity Minimum severity in lower case; empty for all.
 * @property {string} attributes Space-separated `key=value` pairs.
 * @property {string} environment
 * @property {TimeRange} range
 */

/** Severity names, badge styles and the texts of `log_conventions.py`, in ascending order. */
const SEVERITIES = /** @type {const} */ ([
  ["TRACE", "quiet", /^(TRACE|SILLY|FINER|FINEST)/],
  ["DEBUG", "quiet", /^(DEBUG|VERBOSE|FINE)/],
  ["INFO", "quiet", /^(INFO|NOTICE|SUCCESS|HTTP)/],
  ["WARN", "warn", /^WARN/],
  ["ERROR", "error", /^(ERR|SEVERE)/],
  ["FATAL", "error", /^(FATAL|CRIT|ALERT|EMERG|PANIC|DPANIC)/],
]);

/** Options for the minimum severity filter. */
export const SEVERITY_OPTIONS = /** @type {const} */ ([
  ["", "All levels"],
  ["debug", "Debug and above"],
  ["info", "Info and above"],
  ["warn", "Warn and above"],
  ["error", "Error and above"],
  ["fatal", "Fatal"],
]);

/**
 * Return a record's severity from its number, falling back to its text and to its body's level.
 *
 * @param {Pick<Log, "severityNumber" | "severityText" | "level">} log
 * @returns {{label: string, mark: string}} The label is empty if the record has no severity.
 */
export function severity({ severityNumber, severityText, level = "" }) {
  const known = SEVERITIES[Math.floor((severityNumber - 1) / 4)];
  if (known) return { label: known[0], mark: known[1] };
  const label = (severityText || level).toUpperCase();
  const named = SEVERITIES.find(([, , texts]) => texts.test(label));
  return { label, mark: named?.[1] ?? "quiet" };
}

/**
 * Return a record's body, or its event name if it has no body.
 *
 * @param {Pick<Log, "body" | "message" | "eventName">} log
 */
export function logMessage({ body, message, eventName = "" }) {
  return message ?? (displayValue(body).text || eventName);
}

/**
 * Return a one-line summary: the first line of a string, or a structured body in full.
 *
 * @param {Pick<Log, "body" | "message" | "eventName">} log
 */
export function logSummary(log) {
  const text = logMessage(log).trim();
  if (log.body.kvlistValue || log.body.arrayValue) return text.replace(/\n\s*/g, " ");
  const end = text.indexOf("\n");
  return end < 0 ? text : `${text.slice(0, end).trimEnd()} …`;
}

/**
 * @param {URLSearchParams} params URL parameters of the view.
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
    environment: text("environment"),
    range: readRange(params, nowMs),
  };
}

/**
 * @param {LogSearch} search
 * @returns {string} The URL of the search.
 */
export function logsUrl({ range, ...fields }) {
  return buildUrl("/logs", { ...fields, ...rangeParams(range) });
}

/**
 * @param {LogSearch} search
 * @returns {Record<string, string>} Query parameters for the API.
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
 * Parse attribute filters such as `http.route=/pay user.name="Ada L"`.
 *
 * @param {string} text
 * @returns {[string, string][]}
 */
export function readPairs(text) {
  const matches = text.matchAll(/([^\s="]+)=(?:"([^"]*)"|(\S*))/g);
  return [...matches].map(([, key, quoted, plain]) => [key, quoted ?? plain]);
}

/**
 * Validate attribute filters. Return an error message, or an empty string if they are valid.
 *
 * @param {string} text
 */
export function validatePairs(text) {
  const rest = text.replace(/[^\s="]+=(?:"[^"]*"|[^\s"]+)(?=\s|$)/g, "").trim();
  return rest
    ? `Invalid filter: ${rest}. Use key=value, and quote values that contain spaces.`
    : validateKeys(text);
}

/**
 * Return an error message if a key has several values, because the API accepts only one.
 *
 * @param {string} text
 */
export function validateKeys(text) {
  const pairs = readPairs(text);
  const last = new Map(pairs);
  const [repeated] = pairs.find(([key, value]) => last.get(key) !== value) ?? [];
  return repeated
    ? `${repeated} has several values, but a record must match every filter. Search for one value at a time.`
    : "";
}
