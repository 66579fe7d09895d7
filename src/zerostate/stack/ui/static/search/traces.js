// @ts-check
// Trace result list.

/** @import { Summary } from "../base/api.js" */
/** @import { Point } from "./scatter.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { ago, dateMinute, dateTime, duration, number, plural, shortId } from "../base/format.js";
import {
  entryService,
  hasFailed,
  statusMark,
  titleName,
  titleService,
} from "../base/trace_title.js";

/** The tooltip names the total duration if it exceeds the root span's by this factor. */
const TOTAL_DURATION_FACTOR = 1.05;

/** Maximum service chips per row; the rest are counted. */
const MAX_CHIPS = 4;

/** The heading of each column, by the class that places it. */
const HEADINGS = {
  "trace-root": "Root span",
  chips: "Services",
  counts: "Spans",
  "trace-id": "Trace ID",
  "trace-duration": "Duration",
  "trace-start": "Started",
};

/**
 * @typedef {(service: string) => string} Colour
 *
 * @typedef {object} Order
 * @property {string} name Value of the `sort` URL parameter.
 * @property {string} label
 * @property {(summary: Summary) => number} size Sort key, descending.
 */

/** @type {Order[]} */
export const TRACE_ORDERS = [
  { name: "longest", label: "Longest", size: rootNs },
  { name: "spans", label: "Most spans", size: (summary) => summary.spanCount },
  { name: "errors", label: "Most errors", size: (summary) => summary.errorSpanCount },
];

/** @param {Summary} summary */
export function lengthNs(summary) {
  return Number(BigInt(summary.maxEndTimeUnixNano) - BigInt(summary.minStartTimeUnixNano));
}

/**
 * @param {Summary} summary
 * @returns {number} The root span's duration, falling back to the trace's.
 */
export function rootNs(summary) {
  return Number(summary.rootDurationNano ?? lengthNs(summary));
}

/** @param {string} traceId */
const traceUrl = (traceId) => `/trace/${encodeURIComponent(traceId)}`;

/**
 * @param {Summary} summary
 * @returns {Point}
 */
export function tracePoint(summary) {
  return {
    href: traceUrl(summary.traceId),
    atMs: Number(BigInt(summary.minStartTimeUnixNano) / 1000n) / 1000,
    durationNs: lengthNs(summary),
    service: entryService(summary) ?? "",
    name: titleName(summary) ?? "",
    isError: hasFailed(summary),
  };
}

/** Render the empty list below its headings. A screen reader needs none, since each value has its unit. */
export function traceList() {
  const headings = Object.entries(HEADINGS).map(([name, text]) => h("span", { class: name }, text));
  const body = h("ol");
  const head = h("div", { class: "trace-headings", "aria-hidden": "true" }, ...headings);
  return { element: h("div", { class: "trace-list" }, head, body), body };
}

/**
 * @param {Summary[]} summaries
 * @param {Colour} colour
 * @param {number} longestNs Longest duration among the listed traces.
 */
export function traceRows(summaries, colour, longestNs) {
  return summaries.map((summary) => traceRow(summary, longestNs, colour));
}

/**
 * @param {Summary} summary
 * @param {number} longestNs
 * @param {Colour} colour
 */
function traceRow(summary, longestNs, colour) {
  const start = BigInt(summary.minStartTimeUnixNano);
  // A root span always has a service, but its name may be empty.
  const entry = entryService(summary);
  const absence = summary.isPartial ? "Root span not sampled" : "Root span missing";
  const root = entry
    ? [
        untrustedName(titleName(summary) ?? "", "root-name"),
        statusMark(summary.title),
        untrustedText(titleService(summary.title, entry), "root-service"),
      ]
    : [h("span", { class: "root-name absent" }, absence)];
  const [ownNs, wholeNs] = [rootNs(summary), lengthNs(summary)];
  const title =
    wholeNs > ownNs * TOTAL_DURATION_FACTOR &&
    `${duration(wholeNs)} including the work after the root span ended`;
  return h(
    "li",
    { class: "trace-row", "data-testid": "trace-row", "data-trace-id": summary.traceId },
    h("a", { class: "trace-link", href: traceUrl(summary.traceId), "data-nav": true }, ...root),
    h("span", { class: "mono trace-id" }, shortId(summary.traceId)),
    h("span", { class: "trace-duration", title }, duration(ownNs), meter(ownNs, longestNs)),
    h("span", { class: "trace-start", title: dateTime(start) }, startLabel(start, Date.now())),
    h("span", { class: "chips" }, ...chips(summary, colour)),
    h(
      "span",
      { class: "counts" },
      ...marks(summary),
      h("span", {}, plural(summary.spanCount, "span")),
    ),
  );
}

/** Start times more recent than this are shown as relative times. */
const RECENT_MS = 3_600_000;

/**
 * Format a start time in the shortest unambiguous form.
 *
 * @param {bigint} ns Since the Unix epoch.
 * @param {number} nowMs
 */
export function startLabel(ns, nowMs) {
  if (nowMs - Number(ns / 1_000_000n) < RECENT_MS) return ago(ns, nowMs);
  const isToday =
    dateMinute(ns).slice(0, 10) === dateMinute(BigInt(nowMs) * 1_000_000n).slice(0, 10);
  return isToday ? dateTime(ns).slice(11).replace(/\.\d+/, "") : dateMinute(ns);
}

/**
 * @param {number} ns
 * @param {number} longestNs
 */
export function meter(ns, longestNs) {
  const bar = h("span", { class: "meter", "aria-hidden": "true" }, h("i"));
  bar.style.setProperty("--part", String(longestNs > 0 ? ns / longestNs : 0));
  return bar;
}

/**
 * @param {Summary} summary
 * @param {Colour} colour
 */
function chips(summary, colour) {
  const services = summary.services ?? [];
  const shown = services
    .slice(0, MAX_CHIPS)
    .map((service) =>
      h(
        "span",
        { class: `chip ${colour(service.name)}` },
        h("i", { class: "dot" }),
        untrustedText(service.name),
        " ",
        h("b", {}, number(service.spanCount)),
      ),
    );
  if (services.length > MAX_CHIPS)
    shown.push(h("span", { class: "chip rest" }, `+${services.length - MAX_CHIPS}`));
  return shown;
}

/** @param {Summary} summary */
function marks(summary) {
  const badges = [];
  const look = hasFailed(summary)
    ? { class: "mark error" }
    : { class: "mark quiet", title: "Spans failed, but the request did not" };
  if (summary.errorSpanCount > 0)
    badges.push(h("span", look, plural(summary.errorSpanCount, "error")));
  else if (hasFailed(summary)) badges.push(h("span", look, "failed"));
  if (summary.isPartial) {
    const title = "Not sampled, so it has only the failed or slow work";
    badges.push(h("span", { class: "mark quiet", title }, "partial"));
  } else if (summary.orphanSpanCount > 0) {
    const title = "Spans with a missing parent";
    badges.push(
      h("span", { class: "mark orphan", title }, plural(summary.orphanSpanCount, "orphan")),
    );
  }
  return badges;
}
