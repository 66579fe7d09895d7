// @ts-check
// Grouping and ranking of API responses for the Overview. Pure.

/** @import { ResourceSpans } from "../base/otlp.js" */
/** @import { Summary } from "../base/api.js" */
import { attribute, nanos } from "../base/otlp.js";
import { quoted } from "../base/queries.js";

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
 * @typedef {Metrics & {service: string, spans?: Metrics, points: Point[]}} Service `spans` aggregates all of a service's spans and is present only if it received no requests.
 * @typedef {Metrics & {service: string, operation: string, kind: string}} Operation
 */

/** Minimum ratio of server to client latency for two operations to count as the same call. */
const SERVER_SHARE = 0.8;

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
 * several services is listed only for the slowest.
 *
 * @param {Operation[]} operations
 * @param {number} count
 */
export function slowest(operations, count) {
  const servers = operations.filter(({ kind }) => kind === "server");
  const hasServerSide = (/** @type {Operation} */ { service, p95 }) =>
    servers.some((candidate) => candidate.service !== service && candidate.p95 <= p95 && candidate.p95 >= p95 * SERVER_SHARE);
  const sorted = operations.toSorted((a, b) => b.p95 - a.p95);
  /** @type {Operation[]} */
  const ranked = [];
  for (const candidate of sorted) {
    if (ranked.length === count) break;
    if (candidate.kind === "internal" && ranked.some(({ kind, operation }) => kind === candidate.kind && operation === candidate.operation)) continue;
    if (candidate.kind !== "client" || !hasServerSide(candidate)) ranked.push(candidate);
  }
  return ranked;
}

/**
 * @typedef {object} Failure A group of error spans with the same service, operation and message.
 * @property {string} service
 * @property {string} operation
 * @property {string} message Empty when the span has none.
 * @property {boolean} isStatus Whether `message` is the span status message.
 * @property {string} traceId Trace of the newest span.
 * @property {string} spanId
 * @property {bigint} atNs
 * @property {number} count
 */

/**
 * Group error spans by service, operation and message, newest first. Spans with a failed child only
 * propagate the error and are skipped.
 *
 * @param {ResourceSpans[]} resourceSpans One span per entry, newest first.
 * @returns {Failure[]}
 */
export function failures(resourceSpans) {
  const spans = resourceSpans.flatMap(({ resource, scopeSpans = [] }) =>
    scopeSpans.flatMap(({ spans: scoped = [] }) =>
      scoped.map((span) => ({ span, service: attribute(resource?.attributes, "service.name") ?? "unknown_service" })),
    ),
  );
  const propagated = new Set(spans.map(({ span }) => `${span.traceId} ${span.parentSpanId}`));
  /** @type {Map<string, Failure>} */
  const groups = new Map();
  for (const { span, service } of spans) {
    if (propagated.has(`${span.traceId} ${span.spanId}`)) continue;
    const exception = span.events?.find(({ name }) => name === "exception")?.attributes;
    const message = span.status?.message || attribute(exception, "exception.message") || attribute(span.attributes, "error.type") || "";
    const key = JSON.stringify([service, span.name, message]);
    const known = groups.get(key);
    if (known) known.count += 1;
    else {
      groups.set(key, {
        service,
        operation: span.name ?? "",
        message,
        isStatus: Boolean(span.status?.message),
        traceId: span.traceId ?? "",
        spanId: span.spanId,
        atNs: nanos(span.startTimeUnixNano),
        count: 1,
      });
    }
  }
  return [...groups.values()];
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
 */
export function excludeFrequentQuery(kinds) {
  const frequent = kinds.filter(({ operation, traces }) => operation !== undefined && traces.length > 1);
  frequent.sort((a, b) => b.traces.length - a.traces.length);
  let query = "nestedSetParent < 0";
  for (const { operation = "" } of frequent) {
    const longer = `${query} && name != ${quoted(operation)}`;
    if (longer.length <= MAX_QUERY_CHARS) query = longer;
  }
  return `{ ${query} }`;
}
