// @ts-check
// Detail view of a service or operation.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { History, Operation } from "./data.js" */
/** @import { Scope } from "./queries.js" */
/** @import { Steps } from "./steps.js" */
import { h, notice, outside } from "../base/dom.js";
import { rate } from "../base/format.js";
import { part, setTitle } from "../base/page.js";
import { rangeParams, rangePicker, readRange } from "../base/timerange.js";
import { historyCharts } from "./charts.js";
import { getHistory, getMeasuredOperations } from "./data.js";
import { share, time } from "./figures.js";
import { readRegion, regionParams } from "./heat.js";
import { heatMap } from "./heatmap.js";
import { nodeId } from "./graph.js";
import { serviceUrl, withParams } from "./urls.js";
import { conditionsOf, spansWith, tracesUrl } from "./queries.js";
import { relatedOperations } from "./related.js";
import { stepsOf } from "./steps.js";
import { sortedTable } from "./table.js";
import { figureColumns, trendColumns } from "./tables.js";
import { comparison } from "./root_cause.js";

const CHART_POINTS = 120;
const TREND_POINTS = 40;

/** @param {Page} page */
export function show(page) {
  const params = page.url.searchParams;
  /** @type {Scope} */
  const scope = { service: params.get("name") ?? "", operation: params.get("operation") ?? undefined, kind: params.get("kind") ?? undefined };
  setTitle(scope.operation ? `${scope.operation} · ${scope.service}` : scope.service);
  if (!scope.service) {
    page.view.replaceChildren(notice("error", "No service selected", h("p", {}, "Select one from ", h("a", { href: "/services", "data-nav": true }, "the service list"), ".")));
    return;
  }
  const range = readRange(params, Date.now());
  const steps = stepsOf(range, CHART_POINTS);
  const isOperation = scope.operation !== undefined;
  page.view.replaceChildren(
    head(page, scope, range),
    part(page, getHistory(scope, steps, page.signal), (sums) => drawn(page, scope, range, steps, sums), "service-part"),
    isOperation ? relatedOperations(page, scope, range) : operations(page, scope, range),
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 */
function head(page, { service, operation }, range) {
  const path = [h("a", { href: withParams(new URL("/services", page.url), rangeParams(range)), "data-nav": true }, "Services")];
  if (operation !== undefined) path.push(h("a", { href: serviceUrl({ service }, range), "data-nav": true }, outside(service)));
  return h(
    "div",
    { class: "view-head" },
    h(
      "div",
      {},
      h("nav", { class: "service-path", "aria-label": "Breadcrumb" }, ...path.flatMap((link) => [link, " / "])),
      h("h1", {}, outside(operation ?? service)),
    ),
    rangePicker(page, range),
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {Steps} steps
 * @param {History} sums
 */
function drawn(page, scope, range, steps, sums) {
  if (!sums.calls) return [notice("empty", "No spans in this time range", h("p", {}, "Try a wider range."))];
  // Without an operation, the server counts incoming requests, or all spans if there are none.
  const receives = scope.operation !== undefined || sums.receivesCalls;
  const conditions = conditionsOf(scope, receives);
  const why = h("div");
  const drawWhy = () => why.replaceChildren(comparison(page, { scope, range, history: sums, receives, choose }));
  /** @param {string} url */
  const choose = (url) => {
    history.pushState(null, "", url);
    heat.select(readRegion(new URL(location.href).searchParams));
    drawWhy();
  };
  const heat = heatMap({
    steps,
    history: sums,
    selected: readRegion(page.url.searchParams),
    onSelect: (region) => choose(withParams(new URL(location.href), { ...regionParams(region), compare: "" })),
  });
  drawWhy();
  return [
    figures(scope, range, sums, conditions),
    historyCharts(page, steps, sums, conditions),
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
 * @param {History} sums
 * @param {string[]} conditions
 */
function figures(scope, range, sums, conditions) {
  /** @type {(name: string, value: string, href?: string, className?: string) => HTMLElement} */
  const figure = (name, value, href, className = "") =>
    h("div", {}, h("dt", {}, name), h("dd", { class: className }, href ? h("a", { class: "service-figure", href, "data-nav": true }, value) : value));
  const traces = (/** @type {string[]} */ ...more) => tracesUrl(spansWith(...conditions, ...more), range);
  return h(
    "dl",
    { class: "service-figures" },
    figure("Rate", rate(sums.callsPerSecond), traces()),
    figure("Errors", share(sums.errorRatio), sums.errors ? traces("status = error") : undefined, sums.errors ? "bad" : ""),
    figure("p50", time(sums.p50)),
    figure("p95", time(sums.p95)),
    figure("p99", time(sums.p99)),
    sums.slowest ? figure("Max", time(sums.slowest.duration), `/trace/${sums.slowest.traceID}?span=${sums.slowest.spanID}`) : null,
    scope.operation === undefined &&
      h("div", {}, h("dt", {}, "Dependencies"), h("dd", {}, h("a", { class: "service-figure", href: withParams(new URL("/services", location.href), { focus: nodeId("service", scope.service), ...rangeParams(range) }), "data-nav": true }, "View map"))),
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 */
function operations(page, { service }, range) {
  const steps = stepsOf(range, TREND_POINTS);
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Operations"),
    part(page, getMeasuredOperations(service, steps, page.signal), (found) => [
      sortedTable({
        label: "Operations",
        param: "sort",
        first: "-total",
        noun: "operation",
        rows: found,
        columns: [
          {
            key: "name",
            title: "Operation",
            by: ({ operation }) => operation,
            cell: ({ operation, kind }) => h("a", { href: serviceUrl({ service, operation, kind }, range), "data-nav": true }, outside(operation)),
          },
          { key: "kind", title: "Kind", by: ({ kind }) => kind, cell: ({ kind }) => kind },
          ...figureColumns(
            (/** @type {Operation} */ one) => one,
            ({ operation, kind }, ...more) => tracesUrl(spansWith(...conditionsOf({ service, operation, kind }), ...more), range),
          ),
          { key: "total", title: "Total time", isNumber: true, by: ({ total }) => total, cell: ({ total }) => time(total) },
          .../** @type {import("./table.js").Column<Operation>[]} */ (trendColumns(steps)),
        ],
      }),
    ]),
  );
}
