// @ts-check
// API requests for trace search.

/** @import { AnyValue, KeyValue, OtlpSpan, ResourceSpans } from "../../responses.js" */
/** @import { Listing } from "../base/api.js" */
/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { ApiError, getJson, getOldest } from "../base/api.js";
import { displayValue } from "../base/otlp.js";
import { quoted } from "../base/queries.js";
import { literals } from "./suggest.js";
import { attributeField, unquoted } from "./tokens.js";

const TARGET_STEPS = 240;

/** Fitting a chart to the stored data leaves at least this range. */
const MIN_FITTED_MS = 300_000;

/** A step is a multiple of the largest of these that fits. */
const STEP_UNITS_MS = [3_600_000, 300_000, 60_000, 15_000, 5_000, 1_000, 50];

/** Relative ranges extend this far into the future to allow for clock skew. */
const SKEW_MS = 60_000;

/** Selects root spans. */
const ROOTS = '{ span:parentID = "" }';

/** Excludes traces of only client spans, such as a worker's polling. */
const FOREGROUND = "{ kind != client }";

/** Maximum autocomplete values per field. */
const MAX_VALUES = 200;

/** Autocomplete searches this much of the most recent data first, for a fast response. */
const VALUES_MS = 3_600_000;

/**
 * @template T
 * @typedef {object} ResultPage A page of results, newest first.
 * @property {T[]} items
 * @property {string} next Token for the next page; empty on the last page.
 * @property {boolean} [omitsBackground] Traces of only client spans were excluded.
 * @property {boolean} isPartial The search timed out and may be incomplete. Results affected by
 *   corrupt files carry `warnings` and get a banner instead.
 */

/**
 * @typedef {object} SpanResult
 * @property {OtlpSpan} span
 * @property {string} service
 * @property {KeyValue[]} resource Resource attributes.
 */

/**
 * @typedef {object} SearchRequest
 * @property {string} query TraceQL query.
 * @property {TimeRange} range
 * @property {string} [sort] "longest" sorts on the server; any other value fetches the newest.
 * @property {boolean} [background] Whether a search without conditions includes traces of only client spans.
 */

/**
 * @param {SearchRequest} request
 * @param {number} limit
 * @param {string} next
 */
function parameters({ query, range: { startMs, endMs, lookback }, sort }, limit, next) {
  const params = new URLSearchParams({
    "query.startTimeMin": new Date(startMs).toISOString(),
    "query.startTimeMax": new Date(lookback ? endMs + SKEW_MS : endMs).toISOString(),
    "query.overlap": "true",
    "query.namespaces": "true",
    "query.searchDepth": String(limit),
  });
  if (query.trim()) params.set("query.traceql", query);
  if (next) params.set("query.pageToken", next);
  if (sort === "longest") params.set("query.order", sort);
  return params;
}

/**
 * @param {SearchRequest} request
 * @param {number} limit
 * @param {string} next Page token; empty for the first page.
 * @param {AbortSignal} signal
 * @returns {Promise<ResultPage<Summary>>}
 */
export async function findTraces(request, limit, next, signal) {
  /** @type {(query: string) => Promise<ResultPage<Summary>>} */
  const find = async (query) => {
    const body = await getJson(
      `/api/v3/trace-summaries?${parameters({ ...request, query }, limit, next)}&query.rootDuration=true&query.titles=true`,
      signal,
    );
    return {
      items: body.summaries ?? [],
      next: body.nextPageToken ?? "",
      isPartial: Boolean(body.partial && !body.warnings),
    };
  };
  if (!/^\s*(\{\s*\}\s*)?$/.test(request.query)) return find(request.query);
  // Rank by root span duration, so that trailing asynchronous work is ignored.
  if (request.sort === "longest") return find(ROOTS);
  if (!request.background) {
    const foreground = await find(FOREGROUND);
    if (foreground.items.length || next) return { ...foreground, omitsBackground: true };
  }
  return find(request.query);
}

/**
 * @param {SearchRequest} request
 * @param {number} limit
 * @param {string} next Page token; empty for the first page.
 * @param {AbortSignal} signal
 * @returns {Promise<ResultPage<SpanResult>>}
 */
export async function findSpans(request, limit, next, signal) {
  const body = await getJson(`/api/zs/spans?${parameters(request, limit, next)}`, signal);
  /** @type {ResourceSpans[]} */
  const blocks = body.result?.resourceSpans ?? [];
  const items = blocks
    .flatMap(spansOf)
    .map((result, at) => ({ ...result, service: body.services[at] }));
  return {
    items,
    next: body.nextPageToken ?? "",
    isPartial: Boolean(body.partial && !body.warnings),
  };
}

/**
 * @param {ResourceSpans} from
 * @returns {Omit<SpanResult, "service">[]}
 */
function spansOf({ resource, scopeSpans }) {
  const own = resource?.attributes ?? [];
  return (scopeSpans ?? []).flatMap(({ spans }) =>
    (spans ?? []).map((span) => ({ span, resource: own })),
  );
}

/**
 * @typedef {object} SeriesResult
 * @property {[string, string][]} labels Field names and values in TraceQL syntax.
 * @property {Map<number, number>} values Keyed by step start in ms.
 * @property {string[]} traceIds Exemplar trace IDs.
 * @property {boolean} isEstimate Whether sampled spans contribute to it.
 */

/**
 * @param {string} query
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<{series: SeriesResult[], problem: string}>}
 */
export async function findSeries(query, range, signal) {
  const { endMs } = range;
  const oldestMs = Number((await getOldest(signal)) / 1_000_000n);
  const startMs = Math.max(range.startMs, Math.min(oldestMs, endMs - MIN_FITTED_MS));
  const targetMs = (endMs - startMs) / TARGET_STEPS;
  const unitMs = STEP_UNITS_MS.find((unit) => unit <= targetMs) ?? 1;
  const stepMs = Math.max(1, Math.floor(targetMs / unitMs)) * unitMs;
  const params = new URLSearchParams({
    q: query,
    start: String(startMs / 1000),
    end: String(endMs / 1000),
    step: `${stepMs}ms`,
    estimate: "true",
  });
  const body = await getJson(`/tempo/api/metrics/query_range?${params}`, signal);
  /** @type {SeriesResult[]} */
  const series = (body.series ?? []).map((/** @type {any} */ raw) => ({
    labels: raw.labels.map((/** @type {KeyValue} */ label) => [label.key, literal(label.value)]),
    // A sample is timestamped with the end of its step.
    values: new Map(
      raw.samples.map((/** @type {any} */ at) => [Number(at.timestampMs) - stepMs, at.value]),
    ),
    traceIds: raw.exemplars.map((/** @type {any} */ at) => displayValue(at.labels[0].value).text),
    isEstimate: raw.estimated === true,
  }));
  return { series, problem: body.message ?? "" };
}

/** @param {AnyValue | undefined} value */
function literal(value) {
  const { type, text } = displayValue(value);
  return type === "string" && text !== "nil" ? quoted(text) : text;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Listing>} Stored attribute names in TraceQL syntax.
 */
export async function getFields(signal) {
  const { scopes, metrics } = await getJson("/tempo/api/v2/search/tags", signal);
  const items = scopes.flatMap((/** @type {{name: string, tags: string[]}} */ { name, tags }) =>
    name === "intrinsic" ? [] : tags.map((tag) => attributeField(name, tag)),
  );
  return { items, isTruncated: metrics.completedJobs < metrics.totalJobs };
}

/**
 * @param {string} field
 * @param {string} query A possibly incomplete query that restricts the spans considered.
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<Listing>} TraceQL literals.
 */
export async function getValues(field, query, { startMs, endMs }, signal) {
  // The API expects unquoted attribute names.
  const name = field.replace(/^(\w*)\.(".*")$/s, (_, scope, text) => `${scope}.${unquoted(text)}`);
  const path = `/tempo/api/v2/search/tag/${encodeURIComponent(name)}/values`;
  const params = new URLSearchParams({
    limit: String(MAX_VALUES),
    end: String(Math.ceil(endMs / 1000)),
  });
  if (query) params.set("q", query);
  for (const fromMs of [Math.max(startMs, endMs - VALUES_MS), startMs]) {
    params.set("start", String(Math.floor(fromMs / 1000)));
    const { tagValues, metrics } = await getJson(`${path}?${params}`, signal);
    const isTruncated = metrics.completedJobs < metrics.totalJobs;
    if (tagValues.length || fromMs === startMs)
      return { items: literals(field, tagValues), isTruncated };
  }
  return { items: [], isTruncated: false };
}

/**
 * Return the position of a syntax error in the query.
 *
 * @param {unknown} error
 * @param {string} query
 * @returns {number} Offset into the query, or -1 if the error has no position.
 */
export function errorOffset(error, query) {
  if (!(error instanceof ApiError) || error.position === undefined) return -1;
  // The server counts code points; browsers count UTF-16 code units.
  return [...query].slice(0, error.position).join("").length;
}
