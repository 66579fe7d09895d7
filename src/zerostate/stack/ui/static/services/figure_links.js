// @ts-check
// Links from figures to their traces, with the queries that the API returns.

/** @import { Figures, TraceQueries } from "../../responses.js" */
import { h } from "../base/dom.js";
import { failureClass, formatMicros, formatRate, formatRatio } from "./format.js";
import { atLeast, tracesUrl } from "./span_filters.js";

/** @typedef {"all" | "failed" | "rejected"} Outcome */
/** @typedef {{startMs: number, endMs: number}} Interval */

/**
 * Render a figure, as a link if it has a query. The style marks an inexact one with an asterisk.
 *
 * @param {string} text
 * @param {{traces?: TraceQueries}} figures
 * @param {Outcome} outcome
 * @param {(traceql: string) => string} urlOf
 */
export function traceLink(text, { traces }, outcome, urlOf, className = "") {
  const query = traces?.[outcome];
  if (!query) return h("span", {}, text);
  const caveat = traces.inexact?.[outcome];
  return h(
    "a",
    {
      class: className,
      href: urlOf(query),
      title: caveat,
      "data-inexact": Boolean(caveat),
      "data-nav": true,
    },
    text,
  );
}

/**
 * Like `traceLink`, in the style of the service views.
 *
 * @param {string} text
 * @param {Figures} figures
 * @param {Outcome} outcome
 * @param {Interval} range
 */
export function figureLink(text, figures, outcome, range) {
  const className = `service-figure ${outcome === "failed" ? failureClass(figures) : ""}`;
  return traceLink(text, figures, outcome, (query) => tracesUrl(query, range), className.trim());
}

/**
 * Render a percentile, as a link to the requests that took at least that long.
 *
 * @param {Figures} figures
 * @param {"p50" | "p95" | "p99"} key
 * @param {Interval} range
 */
export function percentileLink(figures, key, range) {
  const urlOf = (/** @type {string} */ query) => tracesUrl(atLeast(query, figures[key]), range);
  return traceLink(formatMicros(figures[key]), figures, "all", urlOf, "service-figure");
}

/**
 * Render the footnote of the inexact links among some figures, if there are any. Its parent must contain them.
 *
 * @param {{traces?: TraceQueries}[]} figures
 */
export function inexactNote(figures) {
  const caveats = new Set(figures.flatMap(({ traces }) => Object.values(traces?.inexact ?? {})));
  if (!caveats.size) return [];
  const reason = caveats.size === 1 ? [...caveats][0] : "Its tooltip has the reason.";
  return [
    h(
      "p",
      { class: "hint inexact-note" },
      `* The link may not find exactly what is counted. ${reason}`,
    ),
  ];
}

/**
 * Render the rate of a service's health checks or sessions, and their failures.
 *
 * @param {Figures} figures
 * @param {Interval} range
 */
export function separateFigures(figures, range) {
  const failed = figureLink(`${formatRatio(figures.errorRatio)} failed`, figures, "failed", range);
  return h(
    "span",
    {},
    figureLink(formatRate(figures), figures, "all", range),
    ...(figures.errors ? [", ", failed] : []),
  );
}
