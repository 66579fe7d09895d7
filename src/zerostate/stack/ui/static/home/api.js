// @ts-check
// API requests for the Overview.

/** @import { ServiceRow } from "../../responses.js" */
/** @import { Summary } from "../base/api.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { TraceGroup } from "./model.js" */
import { getJson, getPublished, getSummaries } from "../base/api.js";
import { ofEnvironment, spanFilter } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";
import { SEPARATE_CHECKS, requestFitted } from "../services/api.js";
import { stepsOf } from "../services/steps.js";
import { currentPeriod, excludeFrequentQuery, groupByRoot } from "./model.js";

/** Traces fetched per round to find the newest of each root operation. */
const NEWEST_TRACES = 100;

/** Maximum requests; each one excludes the frequent operations found so far. */
const ROUNDS = 3;

/** Interval between a live view's further rounds, and their overlap, which covers late spans. */
const RARE_INTERVAL_MS = 30_000;

/** @typedef {{kinds: TraceGroup[], searchedMs?: number}} Recent The groups that a view has found, and the end of its last full search. */

/** Steps of the timeline and the sparklines. */
const POINTS = 90;

/** @typedef {{steps: import("../services/steps.js").Steps, services: ServiceRow[], environments?: string[], incomplete?: boolean, current: ServiceRow[] | null}} ServiceMetrics */

/**
 * Fetch service metrics, omitting the time before the oldest stored span. A range that ends now
 * also has the `current` figures, of its `currentPeriod`.
 *
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @returns {Promise<ServiceMetrics>}
 */
export async function getServiceMetrics(range, signal) {
  const { endMs, environment } = range;
  const [whole, current] = await Promise.all([
    requestFitted("services", stepsOf(range, POINTS), SEPARATE_CHECKS, signal),
    range.lookback &&
      getJson(
        buildUrl("/api/zs/services", {
          start: currentPeriod(range).startMs * 1000,
          end: Math.ceil(endMs) * 1000,
          step: "1m",
          environment,
          ...SEPARATE_CHECKS,
        }),
        signal,
      ),
  ]);
  return { ...whole, current: current ? current.services : null };
}

/**
 * Fetch recent traces grouped by root operation. If a few operations fill a response, the next
 * request excludes them. Traces of only client spans, such as a worker's polling, are omitted unless
 * there are no others. Further rounds may scan their entire range, so a refresh keeps the groups that
 * it knows and searches only the time since.
 *
 * @param {TimeRange} range
 * @param {number} minGroups Stop once this many groups are found.
 * @param {AbortSignal} signal
 * @param {Recent} recent Modified in place.
 * @returns {(preview: boolean) => Promise<{kinds: TraceGroup[], preview: boolean}>} The loader for `refinedSection`.
 */
export function newestLoader(range, minGroups, signal, recent) {
  const inEnvironment = ofEnvironment(range.environment);
  /** @type {Map<string, Summary>} */
  const known = new Map();
  /** @param {string} query */
  const round = async (query, startMs = range.startMs, get = getPublished) => {
    const summaries = await getSummaries(
      searchParams({ ...range, startMs }, query, NEWEST_TRACES),
      signal,
      get,
    );
    for (const summary of summaries) known.set(summary.traceId, summary);
    const kinds = groupByRoot([...known.values()]);
    return { kinds, preview: summaries.length === NEWEST_TRACES && kinds.length < minGroups };
  };
  return async (preview) => {
    if (preview) {
      const first = await round(spanFilter("kind != client", inEnvironment));
      return first.kinds.length
        ? first
        : { ...(await round(spanFilter(inEnvironment))), preview: false };
    }
    let result = { kinds: groupByRoot([...known.values()]), preview: true };
    const { searchedMs = -Infinity } = recent;
    if (range.endMs - searchedMs >= RARE_INTERVAL_MS) {
      const startMs = Math.max(range.startMs, searchedMs - RARE_INTERVAL_MS);
      for (let count = 1; count < ROUNDS && result.preview; count += 1)
        result = await round(excludeFrequentQuery(result.kinds, inEnvironment), startMs, getJson);
      recent.searchedMs = range.endMs;
    }
    const found = new Set(result.kinds.map(({ operation }) => operation));
    const earlier = recent.kinds
      .filter(({ operation }) => !found.has(operation))
      .flatMap(({ traces }) =>
        traces.filter(
          ({ traceId, maxEndTimeUnixNano }) =>
            !known.has(traceId) && Number(maxEndTimeUnixNano) / 1e6 >= range.startMs,
        ),
      );
    const summaries = [...known.values(), ...earlier].sort(
      (a, b) => Number(b.minStartTimeUnixNano) - Number(a.minStartTimeUnixNano),
    );
    recent.kinds = groupByRoot(summaries).slice(0, minGroups);
    return { kinds: recent.kinds, preview: false };
  };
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
