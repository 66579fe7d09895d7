// @ts-check
// API requests for the Overview.

/** @import { ResourceSpans } from "../base/otlp.js" */
/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Operation, Service, TraceGroup } from "./model.js" */
import { getJson, getSummaries } from "../base/api.js";
import { ofEnvironment, spanFilter } from "../base/queries.js";
import { excludeFrequentQuery, groupByRoot } from "./model.js";

/** Number of error spans fetched. */
export const FAILED_SPANS = 100;

/** Traces fetched per round to find the newest of each root operation. */
const NEWEST_TRACES = 100;

/** Maximum requests; each one excludes the frequent operations found so far. */
const ROUNDS = 3;

/**
 * @param {TimeRange} range
 * @param {number} stepMinutes
 * @param {AbortSignal} signal
 * @returns {Promise<{start: number, end: number, services: Service[], environments?: string[]}>}
 */
export function getServiceMetrics(range, stepMinutes, signal) {
  return getJson(`/api/zs/services?${metricsParams(range)}&step=${stepMinutes}m`, signal);
}

/**
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<Operation[]>}
 */
export async function getOperationMetrics(range, signal) {
  return (await getJson(`/api/zs/operations?${metricsParams(range)}`, signal)).operations;
}

/**
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<ResourceSpans[]>} One span per entry, newest first.
 */
export async function getFailedSpans(range, signal) {
  const query = searchParams(range, spanFilter("status = error", ofEnvironment(range.environment)), FAILED_SPANS);
  return (await getJson(`/api/zs/spans?${query}`, signal)).result?.resourceSpans ?? [];
}

/**
 * Fetch recent traces grouped by root operation. If a few operations fill a response, the next
 * request excludes them.
 *
 * @param {TimeRange} range
 * @param {number} minGroups Stop once this many groups are found.
 * @param {AbortSignal} signal
 * @returns {Promise<TraceGroup[]>}
 */
export async function getNewest(range, minGroups, signal) {
  /** @type {Map<string, Summary>} */
  const known = new Map();
  /** @type {TraceGroup[]} */
  let kinds = [];
  for (let round = 0; round < ROUNDS && kinds.length < minGroups; round += 1) {
    const inEnvironment = spanFilter(ofEnvironment(range.environment));
    const query = round ? excludeFrequentQuery(kinds) + (range.environment ? ` && ${inEnvironment}` : "") : inEnvironment;
    const summaries = await getSummaries(searchParams(range, query, NEWEST_TRACES), signal);
    for (const summary of summaries) known.set(summary.traceId, summary);
    kinds = groupByRoot([...known.values()]);
    if (summaries.length < NEWEST_TRACES) break;
  }
  return kinds;
}

/** @param {TimeRange} range */
function metricsParams({ startMs, endMs, environment }) {
  return new URLSearchParams({ start: String(Math.floor(startMs) * 1000), end: String(Math.ceil(endMs) * 1000), ...(environment && { environment }) });
}

/**
 * @param {TimeRange} range
 * @param {string} traceql
 * @param {number} count
 */
function searchParams({ startMs, endMs }, traceql, count) {
  return new URLSearchParams({
    "query.startTimeMin": new Date(startMs).toISOString(),
    "query.startTimeMax": new Date(endMs).toISOString(),
    "query.searchDepth": String(count),
    "query.traceql": traceql,
  });
}
