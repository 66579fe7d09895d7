// @ts-check
// What the home view makes of the API's answers. Pure.

/** @import { ResourceSpans } from "../base/otlp.js" */
/** @import { Summary } from "../base/api.js" */
import { attribute, nanos } from "../base/otlp.js";
import { quoted } from "../base/queries.js";

/**
 * @typedef {object} Sums Durations are in microseconds.
 * @property {number} calls
 * @property {number} errors
 * @property {number} callsPerSecond
 * @property {number} errorRatio
 * @property {number} p50
 * @property {number} p95
 *
 * @typedef {Sums & {start: number}} Point Its start is in microseconds since the Unix epoch.
 * @typedef {Sums & {service: string, spans?: Sums, points: Point[]}} Service `spans` is there
 *   when it received no calls: what its own spans add up to.
 * @typedef {Sums & {service: string, operation: string, kind: string}} Operation
 */

/** Least part of a client's time that the server which it calls is taken to need. */
const SERVER_SHARE = 0.8;

/** Points of a small chart, at most: more cannot be told apart. */
const MAX_POINTS = 45;
const STEPS_MINUTES = [1, 2, 5, 10, 30, 60, 240, 720, 1440];

/**
 * @param {number} lengthMs Of the range.
 * @returns {number} Minutes between two points of a small chart.
 */
export function stepMinutes(lengthMs) {
  const least = lengthMs / 60_000 / MAX_POINTS;
  return STEPS_MINUTES.find((step) => step >= least) ?? Math.ceil(least / 1440) * 1440;
}

/**
 * Values at equal distances. Where nothing was called, the rate is 0 and there is no other
 * value. A last step that is not over is left out, for its rate would seem to fall.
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
 * The services that somebody should look at first: those that fail, then the busiest.
 *
 * @param {Service[]} services
 */
export function byUrgency(services) {
  const sums = (/** @type {Service} */ service) => service.spans ?? service;
  return [...services].sort((a, b) => sums(b).errors - sums(a).errors || sums(b).calls - sums(a).calls);
}

/**
 * The slowest operations by what 95 of 100 calls do not exceed. A client span is left out if
 * another service seems to have the other end of its calls, as a database has not.
 * Internal work that many services do is listed for the slowest of them.
 *
 * @param {Operation[]} operations
 * @param {number} count
 */
export function slowest(operations, count) {
  const servers = operations.filter(({ kind }) => kind === "server");
  const isAnswered = (/** @type {Operation} */ { service, p95 }) =>
    servers.some((one) => one.service !== service && one.p95 <= p95 && one.p95 >= p95 * SERVER_SHARE);
  const sorted = operations.toSorted((a, b) => b.p95 - a.p95);
  /** @type {Operation[]} */
  const found = [];
  for (const one of sorted) {
    if (found.length === count) break;
    if (one.kind === "internal" && found.some(({ kind, operation }) => kind === one.kind && operation === one.operation)) continue;
    if (one.kind !== "client" || !isAnswered(one)) found.push(one);
  }
  return found;
}

/**
 * @typedef {object} Failure Spans that failed alike.
 * @property {string} service
 * @property {string} operation
 * @property {string} message Empty when the span has none.
 * @property {boolean} isStatus Whether that is the message of its status.
 * @property {string} traceId Of the newest one.
 * @property {string} spanId
 * @property {bigint} atNs
 * @property {number} count
 */

/**
 * Failed spans, the newest first, as what failed: one entry for each service, operation and
 * message. A span whose child failed too only passes the error on.
 *
 * @param {ResourceSpans[]} found One span each, the newest first.
 * @returns {Failure[]}
 */
export function failures(found) {
  const spans = found.flatMap(({ resource, scopeSpans = [] }) =>
    scopeSpans.flatMap(({ spans: some = [] }) =>
      some.map((span) => ({ span, service: attribute(resource?.attributes, "service.name") ?? "unknown_service" })),
    ),
  );
  const passedOn = new Set(spans.map(({ span }) => `${span.traceId} ${span.parentSpanId}`));
  /** @type {Map<string, Failure>} */
  const groups = new Map();
  for (const { span, service } of spans) {
    if (passedOn.has(`${span.traceId} ${span.spanId}`)) continue;
    const thrown = span.events?.find(({ name }) => name === "exception")?.attributes;
    const message = span.status?.message || attribute(thrown, "exception.message") || attribute(span.attributes, "error.type") || "";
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
 * @typedef {object} Kind Traces that begin with the same operation, in whichever service:
 *   every peer has its heartbeat.
 * @property {string | undefined} operation Absent when no root has arrived.
 * @property {Summary[]} traces The newest first.
 */

/**
 * @param {Summary[]} summaries The newest first.
 * @returns {Kind[]} In the order of their newest traces.
 */
export function kindsOf(summaries) {
  /** @type {Map<string | undefined, Kind>} */
  const kinds = new Map();
  for (const summary of summaries) {
    const operation = summary.rootOperationName;
    const kind = kinds.get(operation) ?? { operation, traces: [] };
    kind.traces.push(summary);
    kinds.set(operation, kind);
  }
  return [...kinds.values()];
}

/** Length of such a query, at most, in characters: what is left out first matters most. */
const MAX_QUERY_CHARS = 2000;

/**
 * A search for the traces that begin with none of these, so that what runs all the time,
 * such as heartbeats, does not hide the rest.
 *
 * @param {Kind[]} kinds
 */
export function othersThan(kinds) {
  const frequent = kinds.filter(({ operation, traces }) => operation !== undefined && traces.length > 1);
  frequent.sort((a, b) => b.traces.length - a.traces.length);
  let query = "nestedSetParent < 0";
  for (const { operation = "" } of frequent) {
    const longer = `${query} && name != ${quoted(operation)}`;
    if (longer.length <= MAX_QUERY_CHARS) query = longer;
  }
  return `{ ${query} }`;
}
