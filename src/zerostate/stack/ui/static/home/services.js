// @ts-check
// Overview table of per-service rate, errors and latency, with sparklines.

/** @import { RenderContext } from "./lists.js" */
/** @import { Service } from "./model.js" */
import { sparkline } from "../base/chart.js";
import { h, untrustedText } from "../base/dom.js";
import { duration, percent, plural, rate } from "../base/format.js";
import { tracesWith } from "../base/queries.js";
import { ESTIMATE_HINT, formatRate } from "../services/format.js";
import { conditionsOf } from "../services/queries.js";
import { serviceUrl } from "../services/urls.js";
import { nameCell } from "./lists.js";
import { byUrgency, onGrid } from "./model.js";

/** Maximum rows; the Services view lists the rest. */
const MAX_SERVICES = 12;

/**
 * @param {{start: number, end: number, services: Service[]}} metrics
 * @param {number} stepMinutes
 * @param {RenderContext} context
 */
export function drawServices({ start, end, services }, stepMinutes, context) {
  if (!services.length) return [h("p", { class: "nothing" }, "No spans in this time range. Try a wider range.")];
  const head = ["Service", "Rate", "Errors", "p95"].map((name) => h("th", { scope: "col" }, h("span", {}, name)));
  const rows = byUrgency(services)
    .slice(0, MAX_SERVICES)
    .map((service) => row(service, onGrid(service.points, { start, end, stepMinutes }), context));
  const rest = services.length - rows.length;
  return [
    h("div", { class: "scroll" }, h("table", { class: "data home-services" }, h("thead", {}, h("tr", {}, ...head)), h("tbody", {}, ...rows))),
    ...(services.some((service) => (service.spans ?? service).estimated) ? [h("p", { class: "hint" }, ESTIMATE_HINT)] : []),
    ...(rest > 0 ? [h("p", { class: "hint" }, `${plural(rest, "more service")} not shown.`)] : []),
  ];
}

/**
 * @param {Service} service
 * @param {ReturnType<typeof onGrid>} trend
 * @param {RenderContext} context
 */
function row(service, trend, { range, colour }) {
  const metrics = service.spans ?? service;
  const name = service.service;
  const conditions = conditionsOf({ service: name, environment: range.environment, rootOperations: service.rootOperations }, !service.spans);
  const slow = `duration >= ${Math.floor(metrics.p95 * 990)}ns`;
  const top = (/** @type {(number | null)[]} */ values) => Math.max(0, ...values.map((value) => value ?? 0));
  const p95 = (/** @type {number} */ us) => duration(us * 1000);
  return h(
    "tr",
    {},
    nameCell(colour(name), h("a", { href: serviceUrl({ service: name }, range), "data-nav": true }, untrustedText(name))),
    metricCell(formatRate(metrics), tracesWith(range, ...conditions), trend.rates, `peak ${rate(top(trend.rates))}`),
    metricCell(
      metrics.errors ? percent(metrics.errorRatio) : "0%",
      metrics.errors ? tracesWith(range, ...conditions, "status = error") : null,
      trend.errors,
      `peak ${percent(top(trend.errors))}`,
      metrics.errors ? "bad" : "quiet",
    ),
    metricCell(p95(metrics.p95), tracesWith(range, ...conditions, slow), trend.p95s, `peak ${p95(top(trend.p95s))}`),
  );
}

/**
 * @param {string} text
 * @param {string | null} href Link to the matching traces; null if there are none.
 * @param {(number | null)[]} values
 * @param {string} trend
 * @param {string} [className]
 */
function metricCell(text, href, values, trend, className) {
  const shown = href ? h("a", { href, "data-nav": true }, text) : h("span", {}, text);
  return h("td", {}, h("div", { class: "figure" }, shown, sparkline(values, `Trend: ${trend}`, className)));
}
