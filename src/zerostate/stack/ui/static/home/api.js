// @ts-check
// What the home view asks the API.

/** @import { ResourceSpans } from "../base/otlp.js" */
/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Kind, Operation, Service } from "./model.js" */
import { getJson, getSummaries } from "../base/api.js";
import { kindsOf, othersThan } from "./model.js";

/** Failed spans that are looked at. */
export const FAILED_SPANS = 100;

/** Traces that are looked at for the newest of each kind. */
const NEWEST_TRACES = 100;

/** Rounds in which what is frequent is left out to find the rest. */
const ROUNDS = 3;

/**
 * @param {TimeRange} range
 * @param {number} stepMinutes
 * @param {AbortSignal} signal
 * @returns {Promise<{start: number, end: number, services: Service[]}>}
 */
export function getServiceSums(range, stepMinutes, signal) {
  return getJson(`/api/zs/services?${times(range)}&step=${stepMinutes}m`, signal);
}

/**
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<Operation[]>}
 */
export async function getOperationSums(range, signal) {
  return (await getJson(`/api/zs/operations?${times(range)}`, signal)).operations;
}

/**
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<ResourceSpans[]>} One span each, the newest first.
 */
export async function getFailedSpans(range, signal) {
  const query = searchParams(range, "{ status = error }", FAILED_SPANS);
  return (await getJson(`/api/zs/spans?${query}`, signal)).result?.resourceSpans ?? [];
}

/**
 * The newest traces by what they began with. If few operations fill the first answer, the
 * others are asked for by themselves.
 *
 * @param {TimeRange} range
 * @param {number} wanted Kinds of traces that are enough.
 * @param {AbortSignal} signal
 * @returns {Promise<Kind[]>}
 */
export async function getNewest(range, wanted, signal) {
  /** @type {Map<string, Summary>} */
  const known = new Map();
  /** @type {Kind[]} */
  let kinds = [];
  for (let round = 0; round < ROUNDS && kinds.length < wanted; round += 1) {
    const query = round ? othersThan(kinds) : "{ }";
    const found = await getSummaries(searchParams(range, query, NEWEST_TRACES), signal);
    for (const summary of found) known.set(summary.traceId, summary);
    kinds = kindsOf([...known.values()]);
    if (found.length < NEWEST_TRACES) break;
  }
  return kinds;
}

/** @param {TimeRange} range */
function times({ startMs, endMs }) {
  return new URLSearchParams({ start: String(Math.floor(startMs) * 1000), end: String(Math.ceil(endMs) * 1000) });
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
