// @ts-check
// Detail view of a service or operation.

/** @import { Incidents, OperationRow } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { History } from "./api.js" */
/** @import { Scope } from "./queries.js" */
import { h, notice, untrustedText } from "../base/dom.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { readableName } from "../base/readable_names.js";
import { withPrefix } from "../base/prefix.js";
import { buildUrl, rangePicker } from "../base/timerange.js";
import { rankedFindings } from "../findings/findings.js";
import { holdSummary } from "../incidents/holds.js";
import { getIncidents, incidentList, incidentNotice } from "../incidents/list.js";
import { runtimeMetrics } from "../metrics/runtime.js";
import { historyCharts } from "./charts.js";
import { getHistory, getOperationTrends } from "./api.js";
import { environmentPicker } from "./environment.js";
import { samplingNotice } from "./sampling.js";
import { ESTIMATE_HINT, failureClass, formatMicros, formatRate, formatRatio } from "./format.js";
import { readRegion, regionParams } from "./heat.js";
import { heatMap } from "./heatmap.js";
import { nodeId } from "./graph.js";
import { readView, serviceUrl, viewParams, withParams } from "./urls.js";
import { conditionsOf, spansWith, tracesUrl } from "./queries.js";
import { relatedOperations } from "./related.js";
import { stepsOf } from "./steps.js";
import { sortedTable } from "./table.js";
import { metricColumns, trendColumns } from "./tables.js";
import { comparison } from "./root_cause.js";

const CHART_POINTS = 120;
const TREND_POINTS = 40;

/** @param {Page} page */
export function show(page) {
  const params = page.url.searchParams;
  const range = readView(params);
  /** @type {Scope} */
  const scope = { service: params.get("name") ?? "", operation: params.get("operation") ?? undefined, kind: params.get("kind") ?? undefined, environment: range.environment };
  setTitle(scope.operation ? `${readableName(scope.operation)} · ${scope.service}` : scope.service);
  if (!scope.service) {
    page.view.replaceChildren(notice("error", "No service selected", h("p", {}, "Select one from ", h("a", { href: "/services", "data-nav": true }, "the service list"), ".")));
    return;
  }
  const steps = stepsOf(range, CHART_POINTS);
  const isOperation = scope.operation !== undefined;
  const filters = rangePicker(page, range);
  const found = getIncidents(range, page.signal, scope.service);
  const events = found.catch(() => null);
  /** @param {History} metrics */
  const draw = (metrics) => {
    filters.prepend(...environmentPicker(page, metrics.environments ?? []));
    return drawDetails(page, scope, range, metrics, events);
  };
  page.view.replaceChildren(
    head(page, scope, range, filters),
    ...(isOperation ? [] : [diagnosis(page, scope, range, found)]),
    asyncSection(page, getHistory(scope, steps, page.signal), draw, "service-part"),
    isOperation ? relatedOperations(page, scope, range) : operations(page, scope, range),
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {HTMLElement} filters
 */
function head(page, { service, operation }, range, filters) {
  const path = [h("a", { href: withParams(new URL("/services", page.url), viewParams(range)), "data-nav": true }, "Services")];
  if (operation !== undefined) path.push(h("a", { href: serviceUrl({ service }, range), "data-nav": true }, untrustedText(service)));
  return h(
    "div",
    { class: "view-head" },
    h(
      "div",
      {},
      h("nav", { class: "service-path", "aria-label": "Breadcrumb" }, ...path.flatMap((link) => [link, " / "])),
      h("h1", {}, untrustedText(operation ?? service)),
    ),
    filters,
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {History} metrics
 * @param {Promise<Incidents | null>} events
 */
function drawDetails(page, scope, range, metrics, events) {
  if (!metrics.calls) return [notice("empty", "No spans in this time range", h("p", {}, "Try a wider range."))];
  // Without an operation, the server counts incoming requests, or root spans if there are none.
  scope = { ...scope, rootOperations: metrics.rootOperations };
  const receives = scope.operation !== undefined || metrics.receivesCalls;
  const conditions = conditionsOf(scope, receives);
  const why = h("div");
  const drawWhy = () => why.replaceChildren(comparison(page, { scope, range, history: metrics, receives, choose }));
  /** @param {string} url */
  const choose = (url) => {
    history.pushState(null, "", withPrefix(url));
    heat.select(readRegion(new URL(location.href).searchParams));
    drawWhy();
  };
  const heat = heatMap({
    steps: metrics.steps,
    history: metrics,
    selected: readRegion(page.url.searchParams),
    onSelect: (region) => choose(withParams(new URL(location.href), { ...regionParams(region), compare: "" })),
  });
  drawWhy();
  return [
    summaryStats(scope, range, metrics, conditions),
    ...(metrics.estimated ? [h("p", { class: "service-hint" }, ESTIMATE_HINT)] : []),
    samplingNotice(page.signal),
    historyCharts(page, metrics.steps, metrics, conditions, events),
    runtimeMetrics(page, scope.service, range, metrics.steps),
    h(
      "section",
      { class: "card" },
      h("h2", {}, "Latency distribution"),
      heat.element,
      why,
    ),
  ];
}

/**
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {History} metrics
 * @param {string[]} conditions
 */
function summaryStats(scope, range, metrics, conditions) {
  /** @type {(name: string, value: string, href?: string, className?: string) => HTMLElement} */
  const stat = (name, value, href, className = "") =>
    h("div", {}, h("dt", {}, name), h("dd", { class: className }, href ? h("a", { class: "service-figure", href, "data-nav": true }, value) : value));
  const traces = (/** @type {string[]} */ ...more) => tracesUrl(spansWith(...conditions, ...more), range);
  return h(
    "dl",
    { class: "service-figures" },
    stat("Rate", formatRate(metrics), traces()),
    stat("Errors", formatRatio(metrics.errorRatio), metrics.errors ? traces("status = error") : undefined, failureClass(metrics)),
    stat("p50", formatMicros(metrics.p50)),
    stat("p95", formatMicros(metrics.p95)),
    stat("p99", formatMicros(metrics.p99)),
    metrics.slowest ? stat("Max", formatMicros(metrics.slowest.duration), `/trace/${metrics.slowest.traceID}?span=${metrics.slowest.spanID}`) : null,
    scope.operation === undefined &&
      h("div", {}, h("dt", {}, "Dependencies"), h("dd", {}, h("a", { class: "service-figure", href: withParams(new URL("/services", location.href), { focus: nodeId("service", scope.service), ...viewParams(range) }), "data-nav": true }, "View map"))),
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {Promise<Incidents>} found
 */
function diagnosis(page, { service }, range, found) {
  const errors = h("a", { href: buildUrl("/errors", { service, ...viewParams(range) }), "data-nav": true }, "Error groups");
  const findings = rankedFindings(page, range, service);
  /** @param {Incidents} result */
  const draw = ({ incidents, holds = [], state, notice: text }) => [
    ...incidentNotice(text),
    ...(incidents.length ? incidentList(incidents, findings.all, new Set(incidents.map(({ environment }) => environment)).size > 1) : []),
    ...(state === "current" && !incidents.length ? [h("p", { class: "nothing" }, "No incidents in this time range.")] : []),
    ...holdSummary(holds, new Set(holds.map(({ environment }) => environment)).size > 1),
  ];
  return h("div", { class: "service-diagnosis" }, card("Incidents", null, asyncSection(page, found, draw)), card("Findings", errors, findings.element));
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 */
function operations(page, { service, environment }, range) {
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Operations"),
    asyncSection(page, getOperationTrends(service, stepsOf(range, TREND_POINTS), page.signal), ({ operations: measured, steps }) => [
      sortedTable({
        label: "Operations",
        param: "sort",
        first: "-total",
        noun: "operation",
        rows: measured,
        columns: [
          {
            key: "name",
            title: "Operation",
            by: ({ operation }) => operation,
            cell: ({ operation, kind }) => h("a", { href: serviceUrl({ service, operation, kind }, range), "data-nav": true }, untrustedText(operation)),
          },
          { key: "kind", title: "Kind", by: ({ kind }) => kind, cell: ({ kind }) => kind },
          ...metricColumns(
            (/** @type {OperationRow} */ row) => row,
            ({ operation, kind }, ...more) => tracesUrl(spansWith(...conditionsOf({ service, operation, kind, environment }), ...more), range),
          ),
          { key: "total", title: "Total time", isNumber: true, by: ({ total }) => total, cell: ({ total }) => formatMicros(total) },
          .../** @type {import("./table.js").Column<OperationRow>[]} */ (trendColumns(steps)),
        ],
      }),
    ]),
  );
}
