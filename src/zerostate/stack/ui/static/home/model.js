// @ts-check
// Grouping and ranking of API responses for the Overview. Pure.

/** @import { Summary } from "../base/api.js" */
import { quoted, spanFilter } from "../base/queries.js";

/**
 * @typedef {object} Metrics Durations are in microseconds.
 * @property {number} calls
 * @property {number} errors
 * @property {number} callsPerSecond
 * @property {number} errorRatio
 * @property {boolean} [estimated]
 * @property {number} p50
 * @property {number} p95
 *
 * @typedef {Metrics & {start: number}} Point `start` is in microseconds since the Unix epoch.
 * @typedef {Metrics & {service: string, spans?: Metrics, rootOperations?: string[], points: Point[]}} Service `spans` aggregates the root operations of a service, or else all its spans, and is present only if it received no requests.
 * @typedef {Metrics & {service: string, operation: string, kind: string, slowest?: {duration: number}}} Operation
 */

/** Minimum ratio of server to client latency for two operations to count as the same call. */
const SERVER_SHARE = 0.8;

/** Minimum ratio of their latencies for an internal operation to count as a wrapper of a request. */
const WRAPPER_SHARE = 0.9;

/** Maximum points per sparkline. */
const MAX_POINTS = 45;
const STEPS_MINUTES = [1, 2, 5, 10, 30, 60, 240, 720, 1440];

/**
 * @param {number} lengthMs Length of the time range.
 * @returns {number} Sparkline step in minutes.
 */
export function stepMinutes(lengthMs) {
  const minStep = lengthMs / 60_000 / MAX_POINTS;
  return STEPS_MINUTES.find((step) => step >= minStep) ?? Math.ceil(minStep / 1440) * 1440;
}

/**
 * Align points to a regular grid. Steps without calls get a rate of 0 and null for other values. An
 * incomplete final step is dropped because its rate would appear to fall.
 *
 * @param {Point[]} points
 * @param {{start: number, end: number, stepMinutes: number}} grid Times in microseconds.
 */
export function onGrid(points, { start, end, stepMinutes: step }) {
  const stepUs = step * 60e6;
  const byTime = new Map(points.map((point) => [point.start, point]));
  const length = Math.max(1, Math.floor((end - start) / stepUs));
  const every = Array.from({ length }, (_, at) => byTime.get(start + at * stepUs));
  return {
    rates: every.map((point) => point?.callsPerSecond ?? 0),
    errors: every.map((point) => point?.errorRatio ?? null),
    p95s: every.map((point) => point?.p95 ?? null),
  };
}

/**
 * Sort services by error count, then by request count.
 *
 * @param {Service[]} services
 */
export function byUrgency(services) {
  const metrics = (/** @type {Service} */ service) => service.spans ?? service;
  return [...services].sort((a, b) => metrics(b).errors - metrics(a).errors || metrics(b).calls - metrics(a).calls);
}

/**
 * Return the slowest operations by p95. A client operation is skipped if another service appears to
 * have the matching server operation, so database calls remain. An internal operation shared by
 * several services is listed only for the slowest, and one that merely wraps a request is skipped.
 * So is a client operation that outlasts every other span of its service: it runs in the background,
 * like a worker's long poll.
 *
 * @param {Operation[]} operations
 * @param {number} count
 */
export function slowest(operations, count) {
  const servers = operations.filter(({ kind }) => kind === "server");
  const hasServerSide = (/** @type {Operation} */ { service, p95 }) =>
    servers.some((candidate) => candidate.service !== service && candidate.p95 <= p95 && candidate.p95 >= p95 * SERVER_SHARE);
  /** @type {Map<string, number>} */
  const longest = new Map();
  for (const { service, kind, slowest: span } of operations) {
    if (kind !== "client" && span) longest.set(service, Math.max(longest.get(service) ?? 0, span.duration));
  }
  const isNoise = (/** @type {Operation} */ { service, kind, p95 }) =>
    kind === "client"
      ? p95 * SERVER_SHARE > (longest.get(service) ?? Infinity)
      : kind === "internal" && servers.some((server) => server.service === service && Math.min(p95, server.p95) >= Math.max(p95, server.p95) * WRAPPER_SHARE);
  const sorted = operations.toSorted((a, b) => b.p95 - a.p95);
  /** @type {Operation[]} */
  const ranked = [];
  for (const candidate of sorted) {
    if (ranked.length === count) break;
    if (isNoise(candidate)) continue;
    if (candidate.kind === "internal" && ranked.some(({ kind, operation }) => kind === candidate.kind && operation === candidate.operation)) continue;
    if (candidate.kind !== "client" || !hasServerSide(candidate)) ranked.push(candidate);
  }
  return ranked;
}

/**
 * @typedef {object} TraceGroup Traces with the same root operation, across services (every peer sends
 *   heartbeats, for example).
 * @property {string | undefined} operation Undefined if the root span is missing.
 * @property {Summary[]} traces Newest first.
 */

/**
 * @param {Summary[]} summaries Newest first.
 * @returns {TraceGroup[]} Ordered by each group's newest trace.
 */
export function groupByRoot(summaries) {
  /** @type {Map<string | undefined, TraceGroup>} */
  const kinds = new Map();
  for (const summary of summaries) {
    const operation = summary.rootOperationName;
    const kind = kinds.get(operation) ?? { operation, traces: [] };
    kind.traces.push(summary);
    kinds.set(operation, kind);
  }
  return [...kinds.values()];
}

/** Query length limit. The most frequent operations are excluded first. */
const MAX_QUERY_CHARS = 2000;

/**
 * Build a query that excludes frequent root operations, such as heartbeats, so that they do not
 * crowd out other traces.
 *
 * @param {TraceGroup[]} kinds
 * @param {string} [condition]
 */
export function excludeFrequentQuery(kinds, condition) {
  const frequent = kinds.filter(({ operation, traces }) => operation !== undefined && traces.length > 1);
  frequent.sort((a, b) => b.traces.length - a.traces.length);
  let query = 'span:parentID = "" && kind != client';
  for (const { operation = "" } of frequent) {
    const longer = `${query} && name != ${quoted(operation)}`;
    if (longer.length <= MAX_QUERY_CHARS) query = longer;
  }
  return spanFilter(query, condition);
}
