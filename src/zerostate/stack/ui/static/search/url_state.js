// @ts-check
// Search state in the URL, including legacy and Jaeger parameters. Pure.

/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Condition } from "./conditions.js" */
import { quoted } from "../base/queries.js";
import { buildUrl, rangeParams, readRange } from "../base/timerange.js";
import {
  SERVICE,
  readConditions,
  scopedFields,
  wordsToTraceql,
  writeCondition,
  writeConditions,
} from "./conditions.js";

/** Default page size. */
export const PAGE_SIZE = 100;

/** The server's page size limit. */
export const MAX_PAGE_SIZE = 1500;

/** One `key=value`; either side may be quoted, as in logfmt. */
const TAG = /\s*(?:"((?:[^"\\]|\\.)*)"|([^\s"=]+))=(?:"((?:[^"\\]|\\.)*)"|([^\s"]*))(?=\s|$)/sy;

/**
 * @typedef {object} Search
 * @property {string} query TraceQL query.
 * @property {"traces" | "spans"} show
 * @property {string} sort
 * @property {number} limit
 * @property {boolean} [background] See `SearchRequest`.
 * @property {TimeRange} range
 */

/**
 * @param {URLSearchParams} params URL parameters of the view.
 * @param {string[]} known Stored attribute names in TraceQL syntax.
 * @param {number} nowMs
 * @returns {Search}
 */
export function readSearch(params, known, nowMs) {
  const limit = Number(params.get("limit"));
  return {
    query: readQuery(params, known),
    show: params.get("show") === "spans" ? "spans" : "traces",
    sort: params.get("sort") ?? "",
    limit: Number.isInteger(limit) && limit > 0 ? Math.min(limit, MAX_PAGE_SIZE) : PAGE_SIZE,
    ...(params.get("background") === "true" && { background: true }),
    range: readRange(withTimes(params), nowMs),
  };
}

/**
 * Convert the Jaeger UI's microsecond timestamps to ISO 8601.
 *
 * @param {URLSearchParams} params
 */
function withTimes(params) {
  const changed = new URLSearchParams(params);
  for (const name of ["start", "end"]) {
    const text = params.get(name) ?? "";
    if (/^\d{16}$/.test(text)) changed.set(name, new Date(Number(text) / 1000).toISOString());
  }
  return changed;
}

/**
 * @param {Search} search
 * @returns {string}
 */
export function searchUrl({ query, show, sort, limit, range, background }) {
  return buildUrl("/search", {
    traceql: query.trim() === "{ }" ? "" : query.trim(),
    ...rangeParams(range),
    show: show === "spans" ? show : "",
    sort,
    background: background ? "true" : "",
    limit: limit === PAGE_SIZE ? "" : limit,
  });
}

/** @param {URLSearchParams} params */
export function hasTags(params) {
  return Boolean(params.get("tags")?.trim());
}

/**
 * Build the query from `traceql` and the legacy parameters `service`, `operation`, `tags`,
 * `minDuration` and `maxDuration`, which all apply to the same span.
 *
 * @param {URLSearchParams} params
 * @param {string[]} known
 */
function readQuery(params, known) {
  /** @type {Condition[]} */
  const more = [];
  const add = (
    /** @type {string} */ field,
    /** @type {string} */ operator,
    /** @type {string} */ value,
  ) => more.push({ field, operator, value });
  const text = (/** @type {string} */ name) => (params.get(name) ?? "").replace(/\s+/g, "");
  if (params.get("service")) add(SERVICE, "=", quoted(params.get("service") ?? ""));
  if (params.get("operation")) add("name", "=", quoted(params.get("operation") ?? ""));
  if (text("minDuration")) add("duration", ">=", text("minDuration"));
  if (text("maxDuration")) add("duration", "<=", text("maxDuration"));
  const { tags, rest } = readTags(params.get("tags") ?? "");
  // Pass unparsable text through so that the server reports a syntax error.
  const others = rest ? [rest] : [];
  for (const [key, value] of tags) {
    const fields = tagConditions(key, value, known);
    if (fields.length > 1) others.push(`(${fields.map(writeCondition).join(" || ")})`);
    else more.push(...fields);
  }
  const query = wordsToTraceql(params.get("traceql") ?? "").trim();
  const own = readConditions(query);
  if (own && !others.length) return writeConditions([...own, ...more]);
  const all = [...more.map(writeCondition), ...others];
  if (!all.length) return query;
  const filter = `{ ${all.join(" && ")} }`;
  return own && !own.length ? filter : `${query} | ${filter}`;
}

/**
 * @param {string} text `key=value` pairs.
 * @returns {{tags: [string, string][], rest: string}} Parsed tags and the unparsed remainder.
 */
function readTags(text) {
  // The Jaeger UI encodes tags as JSON.
  if (text.startsWith("{")) return { tags: readJson(text), rest: "" };
  /** @type {[string, string][]} */
  const tags = [];
  let end = 0;
  TAG.lastIndex = 0;
  for (let match = TAG.exec(text); match; match = TAG.exec(text)) {
    const key = match[1] === undefined ? match[2] : unescaped(match[1]);
    tags.push([key, match[3] === undefined ? match[4] : unescaped(match[3])]);
    end = TAG.lastIndex;
  }
  return { tags, rest: text.slice(end).trim() };
}

/**
 * @param {string} text
 * @returns {[string, string][]}
 */
function readJson(text) {
  try {
    return Object.entries(JSON.parse(text)).map(([key, value]) => [key, String(value)]);
  } catch {
    return [];
  }
}

/** @type {Record<string, string>} */
const ESCAPES = { n: "\n", r: "\r", t: "\t" };

/** @param {string} text */
function unescaped(text) {
  return text.replace(/\\(.)/gs, (_, char) => ESCAPES[char] ?? char);
}

/** Jaeger tags that map to intrinsic fields. */
/** @type {Record<string, string>} */
const INTRINSIC_TAGS = {
  "span.kind": "kind",
  "otel.status_code": "status",
  "otel.status_description": "statusMessage",
  "otel.scope.name": "instrumentation:name",
  "otel.scope.version": "instrumentation:version",
};

/**
 * Translate a Jaeger tag into a condition for each scope (span, resource, event or link) that has
 * an attribute with this key.
 *
 * @param {string} key
 * @param {string} value
 * @param {string[]} known
 * @returns {Condition[]} Alternatives, to be joined with `||`.
 */
function tagConditions(key, value, known) {
  const isLiteral = /^(-?\d+(\.\d+)?|true|false)$/.test(value);
  const literal = isLiteral ? value : quoted(value);
  const fields = scopedFields(key, known);
  const isStored = fields.length > 1 || known.some((field) => field.endsWith(`.${key}`));
  const conditions = fields.map((field) => ({ field, operator: "=", value: literal }));
  /** @type {Condition | null} */
  let intrinsic = null;
  if (key === "error")
    intrinsic = { field: "status", operator: value === "true" ? "=" : "!=", value: "error" };
  else if (INTRINSIC_TAGS[key])
    intrinsic = {
      field: INTRINSIC_TAGS[key],
      operator: "=",
      value: /^(kind|status)$/.test(INTRINSIC_TAGS[key]) ? value.toLowerCase() : quoted(value),
    };
  if (!intrinsic) return conditions;
  return isStored ? [intrinsic, ...conditions] : [intrinsic];
}
