// @ts-check
// What the search page asks the stack.

/** @import { Summary } from "../base/api.js" */
/** @import { AnyValue, KeyValue, OtlpSpan, ResourceSpans } from "../base/otlp.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { ApiError, getJson } from "../base/api.js";
import { attribute, readable } from "../base/otlp.js";
import { quoted } from "../base/queries.js";
import { literals } from "./suggest.js";
import { attributeField, unquoted } from "./tokens.js";

/** Past now that is searched too: clocks of other machines may be ahead. */
const SKEW_MS = 60_000;

/** Selects the spans that begin a trace. */
const ROOTS = '{ span:parentID = "" }';

/** Values that are offered for a field. */
const MAX_VALUES = 200;

/** The newest part of a range, in which they are looked for first, for a quick answer. */
const VALUES_MS = 3_600_000;

/**
 * @template T
 * @typedef {object} Found A page of results, the newest first.
 * @property {T[]} items
 * @property {string} next What the next page is asked with; empty when there is none.
 * @property {boolean} isPartial The search took too long and may have missed some. Damaged
 *   files, which come with `warnings`, have a banner instead.
 */

/**
 * @typedef {object} FoundSpan
 * @property {OtlpSpan} span
 * @property {string} service
 * @property {KeyValue[]} resource Its attributes.
 */

/**
 * @typedef {object} Asked
 * @property {string} query In TraceQL.
 * @property {TimeRange} range
 * @property {string} [sort] "longest": the longest of all; others: the newest.
 */

/**
 * @param {Asked} asked
 * @param {number} limit
 * @param {string} next
 */
function parameters({ query, range: { startMs, endMs, lookback }, sort }, limit, next) {
  const params = new URLSearchParams({
    "query.startTimeMin": new Date(startMs).toISOString(),
    "query.startTimeMax": new Date(lookback ? endMs + SKEW_MS : endMs).toISOString(),
    "query.searchDepth": String(limit),
  });
  if (query.trim()) params.set("query.traceql", query);
  if (next) params.set("query.pageToken", next);
  if (sort === "longest") params.set("query.order", sort);
  return params;
}

/**
 * @param {Asked} asked
 * @param {number} limit
 * @param {string} next Of the page before; empty for the first.
 * @param {AbortSignal} signal
 * @returns {Promise<Found<Summary>>}
 */
export async function findTraces(asked, limit, next, signal) {
  // The longest of all are requests, not what went on after them.
  const isAll = asked.sort === "longest" && !asked.query.trim();
  const params = parameters(isAll ? { ...asked, query: ROOTS } : asked, limit, next);
  params.set("query.rootDuration", "true");
  const body = await getJson(`/api/v3/trace-summaries?${params}`, signal);
  return { items: body.summaries ?? [], next: body.nextPageToken ?? "", isPartial: Boolean(body.partial && !body.warnings) };
}

/**
 * @param {Asked} asked
 * @param {number} limit
 * @param {string} next Of the page before; empty for the first.
 * @param {AbortSignal} signal
 * @returns {Promise<Found<FoundSpan>>}
 */
export async function findSpans(asked, limit, next, signal) {
  const body = await getJson(`/api/zs/spans?${parameters(asked, limit, next)}`, signal);
  const items = (body.result?.resourceSpans ?? []).flatMap(spansOf);
  return { items, next: body.nextPageToken ?? "", isPartial: Boolean(body.partial && !body.warnings) };
}

/**
 * @param {ResourceSpans} from
 * @returns {FoundSpan[]}
 */
function spansOf({ resource, scopeSpans }) {
  const own = resource?.attributes ?? [];
  const service = attribute(own, "service.name") ?? "";
  return (scopeSpans ?? []).flatMap(({ spans }) => (spans ?? []).map((span) => ({ span, service, resource: own })));
}

/**
 * @typedef {object} FoundSeries
 * @property {[string, string][]} labels Fields and their values, as TraceQL writes both.
 * @property {Map<number, number>} values By the start of their step, in ms.
 * @property {string[]} traceIds Of some of the traces behind it.
 */

/**
 * @param {string} query
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<{series: FoundSeries[], problem: string}>}
 */
export async function findSeries(query, { startMs, endMs }, signal) {
  const params = new URLSearchParams({ q: query, start: String(startMs / 1000), end: String(endMs / 1000) });
  const body = await getJson(`/tempo/api/metrics/query_range?${params}`, signal);
  /** @type {FoundSeries[]} */
  const series = (body.series ?? []).map((/** @type {any} */ one) => ({
    labels: one.labels.map((/** @type {KeyValue} */ label) => [label.key, literal(label.value)]),
    values: new Map(one.samples.map((/** @type {any} */ at) => [Number(at.timestampMs), at.value])),
    traceIds: one.exemplars.map((/** @type {any} */ at) => readable(at.labels[0].value).text),
  }));
  return { series, problem: body.message ?? "" };
}

/** @param {AnyValue | undefined} value */
function literal(value) {
  const { type, text } = readable(value);
  return type === "string" && text !== "nil" ? quoted(text) : text;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} The attributes that spans have, as TraceQL names them.
 */
export async function getFields(signal) {
  const { scopes } = await getJson("/tempo/api/v2/search/tags", signal);
  return scopes.flatMap((/** @type {{name: string, tags: string[]}} */ { name, tags }) =>
    name === "intrinsic" ? [] : tags.map((tag) => attributeField(name, tag)),
  );
}

/**
 * @param {string} field
 * @param {string} query Its values are those of the spans that this selects, as far as it is
 *   finished.
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} As TraceQL writes them.
 */
export async function getValues(field, query, { startMs, endMs }, signal) {
  // The API knows attributes by their plain names.
  const name = field.replace(/^(\w*)\.(".*")$/s, (_, scope, text) => `${scope}.${unquoted(text)}`);
  const path = `/tempo/api/v2/search/tag/${encodeURIComponent(name)}/values`;
  const params = new URLSearchParams({ limit: String(MAX_VALUES), end: String(Math.ceil(endMs / 1000)) });
  if (query) params.set("q", query);
  for (const fromMs of [Math.max(startMs, endMs - VALUES_MS), startMs]) {
    params.set("start", String(Math.floor(fromMs / 1000)));
    const { tagValues } = await getJson(`${path}?${params}`, signal);
    if (tagValues.length || fromMs === startMs) return literals(field, tagValues);
  }
  return [];
}

/**
 * The position of a syntax error in the query.
 *
 * @param {unknown} error
 * @param {string} query
 * @returns {number} In characters from the start of the query; -1 if it is about no place in it.
 */
export function placeOf(error, query) {
  if (!(error instanceof ApiError) || error.position === undefined) return -1;
  // The stack counts code points, browsers count UTF-16 code units.
  return [...query].slice(0, error.position).join("").length;
}
