// @ts-check
// Overview table of per-service rate, errors and latency, with sparklines.

/** @import { ServiceRow } from "../../responses.js" */
/** @import { Interval } from "../services/figure_links.js" */
/** @import { ServiceMetrics } from "./api.js" */
/** @import { RenderContext } from "./lists.js" */
import { sparkline } from "../base/chart.js";
import { h, untrustedText } from "../base/dom.js";
import { plural, rate } from "../base/format.js";
import { clockTime } from "../incidents/model.js";
import {
  ESTIMATE_HINT,
  RED_RATIO,
  formatMicros,
  formatRate,
  formatRatio,
  rejectedRatio,
} from "../services/format.js";
import { metricsOf } from "../services/graph.js";
import {
  figureLink,
  inexactNote,
  percentileLink,
  separateFigures,
} from "../services/figure_links.js";
import { backgroundMark } from "../services/tables.js";
import { fillGaps } from "../services/steps.js";
import { serviceUrl } from "../services/urls.js";
import { link } from "./lists.js";
import { byUrgency, currentPeriod, figuresOf } from "./model.js";

/** Maximum rows; the Services view lists the rest. */
const MAX_SERVICES = 12;

/**
 * @param {ServiceMetrics} metrics
 * @param {Set<string>} stopped The services that an incident reports as stopped.
 * @param {RenderContext} context
 */
export function drawServices({ steps, services, current }, stopped, context) {
  if (!services.length)
    return [h("p", { class: "nothing" }, "No spans in this time range. Try a wider range.")];
  const head = ["Service", "Rate", "Errors", "p95"].map((name) =>
    h("th", { scope: "col" }, h("span", {}, name)),
  );
  const { rows: figures, scope } = figuresOf({ services, current });
  const period = figures === current ? currentPeriod(context.range) : context.range;
  const shown = new Map(
    byUrgency(figures).map((service, rank) => [service.service, { service, rank }]),
  );
  const rankOf = (/** @type {ServiceRow} */ { service }) =>
    stopped.has(service) ? -1 : (shown.get(service)?.rank ?? shown.size);
  const { timesS } = fillGaps(
    steps,
    services.flatMap(({ points = [] }) => points),
  );
  const rows = services
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .slice(0, MAX_SERVICES)
    .map((service) =>
      row(
        service,
        shown.get(service.service)?.service,
        { period, timesS, stepMin: steps.stepMin, isStopped: stopped.has(service.service) },
        context,
      ),
    );
  const rest = services.length - rows.length;
  return [
    h(
      "div",
      { class: "scroll" },
      h(
        "table",
        { class: "data home-services" },
        h("thead", {}, h("tr", {}, ...head)),
        h("tbody", {}, ...rows),
      ),
    ),
    h(
      "p",
      { class: "hint" },
      `Figures cover ${scope}. Trends start at ${clockTime(steps.startMs)}, like the timeline.`,
    ),
    ...(services.some((service) => metricsOf(service).estimated)
      ? [h("p", { class: "hint" }, ESTIMATE_HINT)]
      : []),
    ...inexactNote(figures.map(metricsOf)),
    ...(rest > 0 ? [h("p", { class: "hint" }, `${plural(rest, "more service")} not shown.`)] : []),
  ];
}

/**
 * @param {ServiceRow} service
 * @param {ServiceRow | undefined} figures The values to show; undefined if it has no current spans.
 * @param {{period: Interval, timesS: number[], stepMin: number, isStopped: boolean}} options `period`
 *   is what the figures cover.
 * @param {RenderContext} context
 */
function row(service, figures, { period, timesS, stepMin, isStopped }, { range, colour }) {
  const metrics = figures && metricsOf(figures);
  const name = service.service;
  const { points = [] } = service;
  const byTime = new Map(points.map((point) => [point.start / 1e6, point]));
  const [rates, errors, p95s] = /** @type {const} */ (["callsPerSecond", "errorRatio", "p95"]).map(
    (key, at) =>
      timesS.map((atS) => byTime.get(atS)?.[key] ?? (at || service.background ? null : 0)),
  );
  const top = (/** @type {(number | null)[]} */ values) =>
    Math.max(0, ...values.map((value) => value ?? 0));
  const lastMs = Math.min(range.endMs, (points.at(-1)?.start ?? 0) / 1000 + stepMin * 60_000);
  const note = h(
    "small",
    {},
    isStopped && h("span", { class: "mark warn" }, "silent"),
    (figures?.background || service.background) && backgroundMark(),
    !metrics && points.length > 0 && ` none since ${clockTime(lastMs)}`,
    metrics?.rejected
      ? figureLink(`${formatRatio(rejectedRatio(metrics))} rejected`, metrics, "rejected", period)
      : null,
    figures?.sessions && h("span", {}, " sessions: ", separateFigures(figures.sessions, period)),
    figures?.retries && h("span", {}, " retries: ", separateFigures(figures.retries, period)),
    figures?.healthChecks &&
      h("span", {}, " health checks: ", separateFigures(figures.healthChecks, period)),
  );
  return h(
    "tr",
    {},
    h(
      "th",
      { scope: "row" },
      h(
        "div",
        { class: "named" },
        h("i", { class: `dot ${colour(name)}` }),
        h("span", {}, link(serviceUrl({ service: name }, range), untrustedText(name)), note),
      ),
    ),
    metricCell(
      metrics ? figureLink(formatRate(metrics), metrics, "all", period) : h("span", {}, "0"),
      rates,
      `peak ${rate(top(rates))}`,
    ),
    metricCell(
      metrics?.errors
        ? figureLink(formatRatio(metrics.errorRatio), metrics, "failed", period)
        : h("span", {}, metrics?.calls ? "0%" : "–"),
      errors,
      `peak ${formatRatio(top(errors))}`,
      top(errors) >= RED_RATIO ? "bad" : "quiet",
    ),
    metricCell(
      metrics?.calls ? percentileLink(metrics, "p95", period) : h("span", {}, "–"),
      p95s,
      `peak ${formatMicros(top(p95s))}`,
    ),
  );
}

/**
 * @param {HTMLElement} shown
 * @param {(number | null)[]} values
 * @param {string} trend
 * @param {string} [errorClass] That of the trend of an error ratio.
 */
function metricCell(shown, values, trend, errorClass) {
  return h(
    "td",
    {},
    h(
      "div",
      { class: "figure" },
      shown,
      sparkline(values, `Trend: ${trend}`, errorClass, errorClass ? 10 * RED_RATIO : undefined),
    ),
  );
}
