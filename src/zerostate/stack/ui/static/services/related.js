// @ts-check
// Upstream callers and downstream calls of an operation.

/** @import { Page } from "../base/page.js" */
/** @import { Interval } from "./comparisons.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { number, plural } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { scanWindow } from "./comparisons.js";
import { formatMicros, formatRatio, formatTimestamp } from "./format.js";
import { serviceUrl } from "./urls.js";
import { spansWith } from "./span_filters.js";
import { sortedTable } from "./table.js";
import { maxScanWindow } from "./root_cause.js";

/** Cost of a structural query relative to a plain scan. */
const STRUCTURAL_QUERY_COST = 5;

const CALLS = "{ kind = client || kind = producer }";
/** Calls that are root spans, such as requests from browsers. */
const ROOT_CALLS = "{ (kind = client || kind = producer) && nestedSetParent < 0 }";
/** Spans that call an uninstrumented or unresponsive peer. */
const UNINSTRUMENTED_PEER =
  "span:childCount = 0 || span.db.system.name != nil || span.db.system != nil || span.peer.service != nil";

/**
 * @typedef {object} Related
 * @property {string} service
 * @property {string} operation
 * @property {string} kind
 * @property {number} spans
 * @property {boolean} [estimated]
 * @property {number} us Sum of their durations.
 * @property {number} [sampled] Only in the row for self time: the size of its sample.
 */

/**
 * Build the caller and callee queries. They skip intermediate client and producer spans and select
 * the span on the other side.
 *
 * @param {string} operation Span selector for the operation.
 * @returns {{callers: string, callees: string}}
 */
export function relatives(operation) {
  return {
    callers: `((${operation} < { kind != client && kind != producer }) || (${operation} < ${CALLS} < { }) || (${operation} < ${ROOT_CALLS}))`,
    callees: `((${operation} > { kind != client && kind != producer || ${UNINSTRUMENTED_PEER} }) || (${operation} > ${CALLS} > { }))`,
  };
}

/**
 * @param {string} spans
 * @param {Interval} times
 * @param {AbortSignal} signal
 * @returns {Promise<Related[]>}
 */
async function aggregate(spans, times, signal) {
  /** @type {Map<string, Related>} */
  const operations = new Map();
  const functions = { spans: "count_over_time()", us: "sum_over_time(duration)" };
  await Promise.all(
    Object.entries(functions).map(async ([field, sum]) => {
      const query = new URLSearchParams({
        q: `${spans} | ${sum} by (resource.service.name, name, kind)`,
        start: String(Math.floor(times.startMs / 1000)),
        end: String(Math.ceil(times.endMs / 1000)),
        estimate: "true",
      });
      const { series } = await getJson(`/tempo/api/metrics/query?${query}`, signal);
      for (const { labels, value, estimated } of series ?? []) {
        const [service, operation, kind] = labels.map((/** @type {any} */ label) =>
          String(label.value?.stringValue ?? ""),
        );
        const key = JSON.stringify([service, operation, kind]);
        const known = operations.get(key) ?? { service, operation, kind, spans: 0, us: 0 };
        operations.set(key, { ...known, estimated, [field]: field === "us" ? value * 1e6 : value });
      }
    }),
  );
  return [...operations.values()];
}

/**
 * @param {string} spans
 * @param {Interval} times
 * @param {AbortSignal} signal
 * @returns {Promise<Related[]>} A row for the self time of `spans`, if there are any.
 */
async function selfTime(spans, times, signal) {
  const query = new URLSearchParams({
    q: spans,
    start: String(Math.floor(times.startMs / 1000)),
    end: String(Math.ceil(times.endMs / 1000)),
  });
  const [own, { mean, sampledSpans }] = await Promise.all([
    aggregate(spans, times, signal),
    getJson(`/api/zs/self-time?${query}`, signal),
  ]);
  return sampledSpans
    ? own.map((row) => ({ ...row, us: mean * row.spans, sampled: sampledSpans }))
    : [];
}

/**
 * @param {Page} page
 * @param {string} condition Selects the spans of the operation.
 * @param {import("../base/timerange.js").TimeRange} range
 */
export function relatedOperations(page, condition, range) {
  const own = spansWith(condition);
  const { callers, callees } = relatives(own);
  const times = maxScanWindow(page.signal).then((maxWindowMs) =>
    scanWindow(range, maxWindowMs / STRUCTURAL_QUERY_COST),
  );
  /** @type {(title: string, spans: string, emptyText: string, isDownstream: boolean) => HTMLElement} */
  const card = (title, spans, emptyText, isDownstream) =>
    h(
      "section",
      { class: "card" },
      h("h2", {}, title),
      asyncSection(
        page,
        times.then(async (scanned) => {
          const rows = await Promise.all([
            aggregate(spans, scanned, page.signal),
            isDownstream ? selfTime(own, scanned, page.signal) : [],
          ]);
          return { scanned, operations: rows.flat() };
        }),
        ({ scanned, operations }) => [
          operations.length
            ? table(title, operations, range, isDownstream)
            : h("p", { class: "service-hint" }, emptyText),
          scanned.startMs > range.startMs
            ? h(
                "p",
                { class: "service-hint" },
                `Limited to spans since ${formatTimestamp(scanned.startMs)}: the full range contains too many spans.`,
              )
            : "",
        ],
      ),
    );
  return h(
    "div",
    { class: "cards" },
    card("Upstream callers", callers, "No upstream callers were found.", false),
    card("Downstream calls", callees, "No downstream calls.", true),
  );
}

/**
 * @param {string} label
 * @param {Related[]} operations
 * @param {import("../base/timerange.js").TimeRange} range
 * @param {boolean} isDownstream
 */
function table(label, operations, range, isDownstream) {
  const total = operations.reduce((sum, { us }) => sum + us, 0) || 1;
  return sortedTable({
    label,
    param: isDownstream ? "belowSort" : "aboveSort",
    first: isDownstream ? "-time" : "-spans",
    noun: "operation",
    rows: operations,
    columns: [
      {
        key: "operation",
        title: "Operation",
        by: ({ operation }) => operation,
        cell: ({ service, operation, kind, sampled }) =>
          sampled
            ? `Self time (estimated from ${plural(sampled, "span")})`
            : h(
                "a",
                { href: serviceUrl({ service, operation, kind }, range), "data-nav": true },
                untrustedName(operation),
              ),
      },
      {
        key: "service",
        title: "Service",
        by: ({ service }) => service,
        cell: ({ service }) => untrustedText(service),
      },
      {
        key: "spans",
        title: "Spans",
        isNumber: true,
        by: ({ spans }) => spans,
        cell: ({ spans, estimated }) => `${estimated ? "~" : ""}${number(Math.round(spans))}`,
      },
      {
        key: "mean",
        title: "Mean",
        isNumber: true,
        by: ({ us, spans }) => us / (spans || 1),
        cell: ({ us, spans }) => formatMicros(us / (spans || 1)),
      },
      ...(isDownstream
        ? [
            {
              key: "time",
              title: "% of time",
              isNumber: true,
              by: (/** @type {Related} */ { us }) => us,
              cell: (/** @type {Related} */ { us }) => formatRatio(us / total),
            },
          ]
        : []),
    ],
  });
}
