// @ts-check
// Log search parameters and log record formatting. Pure.

/** @import { Log } from "../../responses.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { displayValue } from "../base/otlp.js";
import { buildUrl, rangeParams, readRange } from "../base/timerange.js";

/**
 * @typedef {object} LogSearch
 * @property {string} words
 * @property {string} exclude Words that must not occur.
 * @property {string} service
 * @property {string} logger
 * @property {string} severity Minimum severity in lower case; empty for all.
 * @property {string} attributes Space-separated `key=value` pairs.
 * @property {string} environment
 * @property {TimeRange} range
 */

/** Severity names of OTLP and their badge styles. Each covers four severity numbers. */
const SEVERITIES = /** @type {const} */ ([
  ["TRACE", "quiet"],
  ["DEBUG", "quiet"],
  ["INFO", "quiet"],
  ["WARN", "warn"],
  ["ERROR", "error"],
  ["FATAL", "error"],
]);

/** A search without filters, apart from its time range. */
export const NO_FILTERS = {
  words: "",
  exclude: "",
  service: "",
  logger: "",
  severity: "",
  attributes: "",
  environment: "",
};

/** A string in quotes, within which a quote is doubled. */
const QUOTED = '"(?:[^"]|"")*"';
const KEY = `${QUOTED}|[^\\s="]+`;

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
 * Return the badge of a record's severity. Without a severity number, its own text is the label.
 *
 * @param {Pick<Log, "severityNumber" | "severityText" | "effectiveSeverity">} log
 * @returns {{label: string, mark: string}} The label is empty if the record has no severity.
 */
export function severity({ severityNumber, severityText, effectiveSeverity }) {
  const [name = "", mark = "quiet"] = SEVERITIES[Math.floor((effectiveSeverity - 1) / 4)] ?? [];
  const hasNumber = effectiveSeverity > 0 && severityNumber === effectiveSeverity;
  return { label: hasNumber || !severityText ? name : severityText.toUpperCase(), mark };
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
 * Return a one-line summary: the first line of the message, or else a structured body in full.
 *
 * @param {Pick<Log, "body" | "bodyMessage" | "message" | "eventName">} log
 */
export function logSummary(log) {
  const text = (log.bodyMessage ?? logMessage(log)).trim();
  const isStructured = log.body.kvlistValue || log.body.arrayValue;
  if (isStructured && !log.bodyMessage) return text.replace(/\n\s*/g, " ");
  const end = text.indexOf("\n");
  return end < 0 ? text : `${text.slice(0, end).trimEnd()} …`;
}

/**
 * Return the fields that follow the message of a structured body, as `key=value` pairs.
 *
 * @param {Pick<Log, "bodyMessage" | "fields">} log
 */
export function otherFields({ bodyMessage, fields = {} }) {
  if (!bodyMessage) return "";
  return Object.entries(fields)
    .filter(([, value]) => value !== bodyMessage)
    .map((pair) => pair.join("="))
    .join(" ");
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
    exclude: text("exclude"),
    service: text("service"),
    logger: text("logger"),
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
  const matches = text.matchAll(new RegExp(`(${KEY})=(?:(${QUOTED})|(\\S*))`, "g"));
  return [...matches].map(([, key, quoted, plain]) => [
    key.startsWith('"') ? unquote(key) : key,
    quoted ? unquote(quoted) : plain,
  ]);
}

/** @param {string} text */
function unquote(text) {
  return text.slice(1, -1).replaceAll('""', '"');
}

/**
 * Return attribute filters in which `key` has only the given value.
 *
 * @param {string} text
 * @param {string} key
 * @param {string} value
 */
export function withPair(text, key, value) {
  const quote = (/** @type {string} */ part) =>
    /^[^\s="]+$/.test(part) ? part : `"${part.replaceAll('"', '""')}"`;
  const pairs = new Map(readPairs(text)).set(key, value);
  return [...pairs].map((pair) => pair.map(quote).join("=")).join(" ");
}

/**
 * Validate attribute filters. Return an error message, or an empty string if they are valid.
 *
 * @param {string} text
 */
export function validatePairs(text) {
  const rest = text
    .replace(new RegExp(`(?:${KEY})=(?:${QUOTED}|[^\\s"]+)(?=\\s|$)`, "g"), "")
    .trim();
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
