// @ts-check
// Grouping and ranking of API responses for the Overview. Pure.

/** @import { Incident, Incidents, RedMetrics, ServiceRow } from "../../responses.js" */
/** @import { Summary } from "../base/api.js" */
import { plural, rate } from "../base/format.js";
import { quoted, spanFilter } from "../base/queries.js";
import { severityOf } from "../incidents/model.js";
import { formatRatio, rejectedRatio } from "../services/format.js";

/** The length of "now". */
export const CURRENT_MIN = 2;
const CURRENT_PERIOD = `the last ${CURRENT_MIN} to ${CURRENT_MIN + 1} minutes`;

/**
 * Return the last `CURRENT_MIN` complete minutes of a range, and the present one.
 *
 * @param {{endMs: number}} range
 */
export function currentPeriod({ endMs }) {
  return { startMs: (Math.floor(endMs / 60_000) - CURRENT_MIN) * 60_000, endMs };
}

/** A steady share of failed requests is no incident, but from this share on it is not fine, either. */
const HIGH_ERROR_RATIO = 0.05;

/** Failures have stopped if this many were to be expected among the newest requests, and none occurred. */
const MIN_MISSING_FAILURES = 5;

/**
 * Add up the figures of several services. Percentiles cannot be added, so `p95` is the highest.
 * A request that a proxy forwarded counts only at the proxy, which has the response that the user got.
 *
 * @param {(RedMetrics & {forwarded?: RedMetrics})[]} parts
 */
export function totalOf(parts) {
  const sum = (/** @type {"calls" | "errors" | "rejected" | "callsPerSecond"} */ key) =>
    parts.reduce((total, part) => total + (part[key] ?? 0) - (part.forwarded?.[key] ?? 0), 0);
  const calls = sum("calls");
  return {
    calls,
    callsPerSecond: sum("callsPerSecond"),
    errorRatio: calls && sum("errors") / calls,
    rejected: sum("rejected"),
    p95: parts.reduce((max, { p95 }) => Math.max(max, p95), 0),
  };
}

/** @typedef {ReturnType<typeof totalOf>} Total */

/**
 * Return a ratio or percentile overall and for each step; null where there are no requests.
 *
 * @param {Total} total
 * @param {Total[]} steps
 * @param {(total: Total) => number} figure
 */
export function perRequest(total, steps, figure) {
  const valueOf = (/** @type {Total} */ each) => (each.calls ? figure(each) : null);
  return { overall: valueOf(total), values: steps.map(valueOf) };
}

/**
 * Return the rows behind every figure of the Overview, and their period. Without any current spans,
 * the whole range says more than dashes.
 *
 * @param {{services: ServiceRow[], current: ServiceRow[] | null}} metrics
 */
export function figuresOf({ services, current }) {
  return current?.length
    ? { rows: current, scope: CURRENT_PERIOD }
    : { rows: services, scope: "the whole range" };
}

/**
 * Return the services that an incident reports as stopped, and that have not recovered.
 *
 * @param {Incident[]} incidents
 * @param {ServiceRow[] | null} current
 */
export function stoppedServices(incidents, current) {
  const stops = incidents.filter(
    ({ status, effect, symptom, mechanism }) =>
      status !== "recovered" &&
      symptom !== "traffic_loss" &&
      (effect === "silent" || mechanism?.kind === "stopped"),
  );
  // An incident that is no longer followed does not notice that its service has returned.
  const isStopped = (/** @type {string} */ name, /** @type {string} */ status) =>
    status === "ongoing" || !current?.some(({ service }) => service === name);
  return new Set(
    stops.flatMap(({ causes, status }) =>
      causes
        .filter(({ name, kind }) => kind === "service" && isStopped(name, status))
        .map(({ name }) => name),
    ),
  );
}

/**
 * Return the current failures of a service, at the ratio since its last recovery; 0 if they have stopped.
 *
 * @param {ServiceRow} row With a point for each minute.
 * @param {Incident[]} incidents
 */
function continuingFailures(row, incidents) {
  const { calls, errorRatio } = totalOf([row.spans ?? row]);
  const errors = Math.round(calls * errorRatio);
  if (!row.points) return errors;
  const recoveriesUs = incidents
    .filter(({ status }) => status === "recovered")
    .filter(({ operations }) =>
      operations.some(({ service, failed }) => failed && service === row.service),
    )
    .map(({ endTimeUnixNano }) => Number(endTimeUnixNano) / 1000);
  const since = row.points.filter(({ start }) => recoveriesUs.every((atUs) => start >= atUs));
  const clean = since.slice(since.findLastIndex((point) => totalOf([point]).errorRatio) + 1);
  if (totalOf(clean).calls * errorRatio >= MIN_MISSING_FAILURES) return 0;
  return since.length < row.points.length
    ? totalOf(since).errorRatio * totalOf(row.points).calls
    : errors;
}

/** @type {Record<string, string>} */
const IMPAIRED = {
  failed: "Incident detection has failed",
  lagging: "Incident detection is behind",
};

/** @typedef {{tone: "error" | "warn" | "good" | "quiet", title: string, detail: string, notice: string}} Verdict */

/**
 * Say whether anything is wrong now. Green needs current traffic that the stack was able to judge, or idle and healthy peers, and no active hold.
 *
 * @param {Incidents} found
 * @param {ServiceRow[] | null} current Null for a fixed time range.
 * @param {string[]} [warnings] Those of the stack's health check.
 * @returns {Verdict}
 */
export function verdictOf(
  { incidents, holds = [], state = "", complete, notice },
  current,
  warnings = [],
) {
  const ongoing = incidents.filter(({ status }) => status === "ongoing");
  const total = totalOf((current ?? []).map((service) => service.spans ?? service));
  const serving = (current ?? []).filter(({ background }) => !background);
  const rejections = total.rejected ? `, ${formatRatio(rejectedRatio(total))} rejected` : "";
  const failures = serving.reduce((sum, row) => sum + continuingFailures(row, incidents), 0);
  const failingRatio = total.calls && failures / total.calls;
  const period = failingRatio === total.errorRatio ? "Now" : `In ${CURRENT_PERIOD}`;
  const figures = total.calls
    ? `${period}: ${rate(total.callsPerSecond)} across ${plural(serving.length, "service")}, ${formatRatio(total.errorRatio)} failed${rejections}.`
    : "";
  /** @type {(tone: Verdict["tone"], title: string, detail?: string) => Verdict} */
  const verdict = (tone, title, detail = figures) => ({ tone, title, detail, notice });
  if (ongoing.length)
    return verdict(
      ongoing.some((each) => severityOf(each) === "error") ? "error" : "warn",
      plural(
        ongoing.length,
        ongoing.every(({ minor }) => minor) ? "ongoing minor incident" : "ongoing incident",
      ),
    );
  if (failingRatio >= HIGH_ERROR_RATIO)
    return verdict("error", `${formatRatio(failingRatio)} of requests are failing`);
  const checks = totalOf(serving.flatMap(({ healthChecks }) => healthChecks ?? []));
  if (IMPAIRED[state]) return verdict("warn", IMPAIRED[state]);
  if (state === "current" && complete === false) return verdict("warn", "Incidents may be missing");
  if (warnings.length)
    return verdict("warn", `The stack reports ${plural(warnings.length, "problem")} of its own`);
  const held = holds.some(({ active }) => active);
  if (!current && incidents.length)
    return verdict("quiet", `${plural(incidents.length, "incident")} in the selected range`);
  if (!current)
    return verdict(
      "quiet",
      state === "current"
        ? "No incidents in the selected range"
        : "The selected range cannot be judged",
    );
  const isIdle = state === "idle";
  if (!isIdle && !total.calls && checks.calls)
    return verdict(
      checks.errorRatio >= HIGH_ERROR_RATIO ? "warn" : "quiet",
      `Only health checks in the last ${CURRENT_MIN} minutes`,
      `${formatRatio(checks.errorRatio)} of them failed.`,
    );
  if (!isIdle && !total.calls && serving.length < current.length)
    return verdict("quiet", `Only background work in the last ${CURRENT_MIN} minutes`);
  if (state === "no_data" && !total.calls && notice) return verdict("quiet", notice);
  if (!isIdle && !total.calls)
    return verdict(
      "quiet",
      `No spans in the last ${CURRENT_MIN} minutes`,
      notice ? "" : "The current state is unknown.",
    );
  const unresolved = incidents.filter(({ status }) => status !== "recovered").length;
  if (unresolved) return verdict("warn", `${plural(unresolved, "incident")} without a recovery`);
  if (isIdle)
    return {
      ...verdict(held ? "quiet" : "good", "No ongoing incidents", notice),
      notice: "",
    };
  return state === "current"
    ? verdict(held ? "quiet" : "good", "No ongoing incidents")
    : verdict("quiet", "Receiving spans");
}

/**
 * Sort services by error count, then by request count.
 *
 * @param {ServiceRow[]} services
 */
export function byUrgency(services) {
  const metrics = (/** @type {ServiceRow} */ service) => service.spans ?? service;
  return [...services].sort(
    (a, b) => metrics(b).errors - metrics(a).errors || metrics(b).calls - metrics(a).calls,
  );
}

/** The purposes of traces, most interesting first. */
const PURPOSES = ["request", "background", "health_check"];

/**
 * @typedef {object} TraceGroup Traces with the same title, across services (every peer sends
 *   heartbeats, for example).
 * @property {string | undefined} operation Undefined if the root span is missing.
 * @property {Summary[]} traces Newest first.
 */

/**
 * @param {Summary[]} summaries Newest first.
 * @returns {TraceGroup[]} Ordered by purpose, and then by each group's newest trace.
 */
export function groupByRoot(summaries) {
  /** @type {Map<string | undefined, TraceGroup>} */
  const kinds = new Map();
  for (const summary of summaries) {
    const operation = summary.rootOperationName;
    const title = summary.title?.name ?? operation;
    const kind = kinds.get(title) ?? { operation, traces: [] };
    kind.traces.push(summary);
    kinds.set(title, kind);
  }
  const rank = (/** @type {TraceGroup} */ { traces }) =>
    PURPOSES.indexOf(traces[0].title?.purpose ?? "background");
  return [...kinds.values()].sort((a, b) => rank(a) - rank(b));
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
  const frequent = kinds.filter(
    ({ operation, traces }) => operation !== undefined && traces.length > 1,
  );
  frequent.sort((a, b) => b.traces.length - a.traces.length);
  let query = 'span:parentID = "" && kind != client';
  for (const { operation = "" } of frequent) {
    const longer = `${query} && name != ${quoted(operation)}`;
    if (longer.length <= MAX_QUERY_CHARS) query = longer;
  }
  return spanFilter(query, condition);
}
