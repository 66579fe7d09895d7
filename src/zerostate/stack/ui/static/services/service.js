// @ts-check
// Detail view of a service or operation.

/** @import { Incidents, OperationRow, RankedFinding } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { History } from "./api.js" */
/** @import { Scope } from "./span_filters.js" */
import { h, notice, untrustedName, untrustedText } from "../base/dom.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { readableName } from "../base/readable_names.js";
import { withPrefix } from "../base/prefix.js";
import { buildUrl, rangePicker } from "../base/timerange.js";
import { drawErrorSummary } from "../errors/groups.js";
import { rankedFindings } from "../findings/findings.js";
import { getAnalysis } from "../findings/refine.js";
import { holdSummary } from "../incidents/holds.js";
import { getIncidents, incidentList, incidentNotice } from "../incidents/list.js";
import { runtimeMetrics } from "../metrics/runtime.js";
import { historyCharts } from "./charts.js";
import { getHistory, getOperationTrends } from "./api.js";
import { environmentPicker } from "./environment.js";
import { samplingNotice } from "./sampling.js";
import {
  BACKGROUND_HINT,
  ESTIMATE_HINT,
  INCOMPLETE_HINT,
  failureClass,
  formatMicros,
  formatRate,
  formatRatio,
  rejectedRatio,
} from "./format.js";
import { readRegion, regionParams } from "./heat.js";
import { heatMap } from "./heatmap.js";
import { gapCard, gapNote, getGaps, ofKinds } from "./gaps.js";
import { nodeId } from "./graph.js";
import { readView, serviceUrl, viewParams, withParams } from "./urls.js";
import { figureLink, separateFigures, inexactNote, percentileLink } from "./figure_links.js";
import { relatedOperations } from "./related.js";
import { queriesCard } from "../statements/statements.js";
import { stepsOf } from "./steps.js";
import { sortedTable } from "./table.js";
import { metricColumns, trendColumns } from "./tables.js";
import { comparison } from "./root_cause.js";

const CHART_POINTS = 120;
const TREND_POINTS = 40;

/** The rest are collapsed, so that the sections below stay within reach. */
const MAX_OPERATIONS = 10;
const MAX_ERROR_GROUPS = 3;

/** @param {string} text */
const hint = (text) => h("p", { class: "service-hint" }, text);

/** @param {Page} page */
export function show(page) {
  const params = page.url.searchParams;
  const range = readView(params);
  /** @type {Scope} */
  const scope = {
    service: params.get("name") ?? "",
    operation: params.get("operation") ?? undefined,
    kind: params.get("kind") ?? undefined,
    environment: range.environment,
  };
  setTitle(scope.operation ? `${readableName(scope.operation)} · ${scope.service}` : scope.service);
  if (!scope.service) {
    page.view.replaceChildren(
      notice(
        "error",
        "No service selected",
        h(
          "p",
          {},
          "Select one from ",
          h("a", { href: "/services", "data-nav": true }, "the service list"),
          ".",
        ),
      ),
    );
    return;
  }
  const steps = stepsOf(range, CHART_POINTS);
  const isOperation = scope.operation !== undefined;
  const filters = rangePicker(page, range);
  const found = getIncidents(range, page.signal, scope.service);
  const events = found.catch(() => null);
  const measured = getHistory(scope, steps, page.signal);
  const details = h("div", { class: "service-part" });
  // A link to a comparison must open with it, however long the rest of the page is.
  const linked = params.has("compare") ? h("div", { class: "service-part" }) : null;
  /** @param {History} metrics */
  const draw = (metrics) => {
    filters.prepend(...environmentPicker(page, metrics.environments ?? []));
    const { charts, analysis, distribution } = drawDetails(page, scope, range, metrics, events);
    details.replaceChildren(...analysis);
    if (distribution) (linked ?? details).append(distribution);
    if (isOperation) details.after(relatedOperations(page, metrics.condition ?? "", range));
    return metrics.incomplete ? [hint(INCOMPLETE_HINT), ...charts] : charts;
  };
  page.view.replaceChildren(
    head(page, scope, range, filters),
    linked ?? "",
    asyncSection(page, measured, draw, "service-part"),
  );
  if (isOperation) {
    page.view.append(details);
    return;
  }
  const [endpoints, others] = operations(page, scope, range);
  const gaps = getGaps(page, range, scope.service);
  const queries = h(
    "div",
    { class: "service-part" },
    queriesCard(page, range, { service: scope.service }, gaps),
  );
  const findings = rankedFindings(page, range, scope.service);
  page.view.append(
    endpoints,
    gapNote(page, ofKinds(gaps, "sampling", "server_spans", "statuses", "routes")),
    problems(page, scope, range, found, findings.all),
    queries,
    h("div", { class: "service-diagnosis" }, card("Findings", null, findings.element)),
    gapCard(page, gaps),
    details,
    others,
  );
}

/**
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {HTMLElement} filters
 */
function head(page, { service, operation }, range, filters) {
  const path = [
    h(
      "a",
      { href: withParams(new URL("/services", page.url), viewParams(range)), "data-nav": true },
      "Services",
    ),
  ];
  if (operation !== undefined)
    path.push(
      h("a", { href: serviceUrl({ service }, range), "data-nav": true }, untrustedText(service)),
    );
  return h(
    "div",
    { class: "view-head" },
    h(
      "div",
      {},
      h(
        "nav",
        { class: "service-path", "aria-label": "Breadcrumb" },
        ...path.flatMap((link) => [link, " / "]),
      ),
      h("h1", {}, untrustedName(operation ?? service)),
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
  /** @type {(noun: string, testId: string, figures: History["sessions"]) => HTMLElement[]} */
  const apart = (noun, testId, figures) =>
    figures
      ? [
          h(
            "p",
            { class: "service-hint", "data-testid": testId },
            `${noun} are counted separately: `,
            separateFigures(figures, range),
            ".",
          ),
        ]
      : [];
  const others = [
    ...apart("Sessions", "sessions", metrics.sessions),
    ...apart("Retried attempts", "retries", metrics.retries),
  ];
  if (metrics.background)
    return {
      charts: [
        h("h2", {}, "Background work"),
        summaryStats(scope, range, {
          ...metrics,
          ...metrics.background,
        }),
        hint(BACKGROUND_HINT),
        ...others,
      ],
      analysis: [runtimeMetrics(page, scope.service, range, metrics.steps)],
    };
  const checks = [...apart("Health checks", "health-checks", metrics.healthChecks), ...others];
  if (!metrics.calls)
    return {
      charts: [
        notice("empty", "No requests or jobs in this time range", h("p", {}, "Try a wider range.")),
        ...checks,
      ],
      analysis: metrics.healthChecks
        ? [runtimeMetrics(page, scope.service, range, metrics.steps)]
        : [],
    };
  const why = h("div");
  const drawWhy = () => why.replaceChildren(comparison(page, { range, history: metrics, choose }));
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
    onSelect: (region) =>
      choose(withParams(new URL(location.href), { ...regionParams(region), compare: "" })),
  });
  drawWhy();
  const charts = [
    summaryStats(scope, range, metrics),
    ...checks,
    ...inexactNote([metrics]),
    ...(metrics.estimated ? [hint(ESTIMATE_HINT)] : []),
    samplingNotice(page.signal),
    historyCharts(page, metrics.steps, metrics, events),
  ];
  return {
    charts,
    analysis: [runtimeMetrics(page, scope.service, range, metrics.steps)],
    distribution: h(
      "section",
      { class: "card" },
      h("h2", {}, "Latency distribution"),
      heat.element,
      why,
    ),
  };
}

/**
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {History} metrics
 */
function summaryStats(scope, range, metrics) {
  /** @type {(name: string, value: string | HTMLElement, className?: string) => HTMLElement} */
  const stat = (name, value, className = "") =>
    h("div", {}, h("dt", {}, name), h("dd", { class: className }, value));
  return h(
    "dl",
    { class: "service-figures" },
    stat("Rate", figureLink(formatRate(metrics), metrics, "all", range)),
    stat(
      "Errors",
      figureLink(formatRatio(metrics.errorRatio), metrics, "failed", range),
      failureClass(metrics),
    ),
    metrics.rejected
      ? stat(
          "Rejected",
          figureLink(formatRatio(rejectedRatio(metrics)), metrics, "rejected", range),
        )
      : null,
    stat("p50", percentileLink(metrics, "p50", range)),
    stat("p95", percentileLink(metrics, "p95", range)),
    stat("p99", percentileLink(metrics, "p99", range)),
    metrics.slowest
      ? stat(
          "Max",
          h(
            "a",
            {
              class: "service-figure",
              href: `/trace/${metrics.slowest.traceID}?span=${metrics.slowest.spanID}`,
              "data-nav": true,
            },
            formatMicros(metrics.slowest.duration),
          ),
        )
      : null,
    scope.operation === undefined &&
      h(
        "div",
        {},
        h("dt", {}, "Dependencies"),
        h(
          "dd",
          {},
          h(
            "a",
            {
              class: "service-figure",
              href: withParams(new URL("/services", location.href), {
                focus: nodeId("service", scope.service),
                ...viewParams(range),
              }),
              "data-nav": true,
            },
            "View map",
          ),
        ),
      ),
  );
}

/**
 * Render the incidents and the error groups of a service.
 *
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 * @param {Promise<Incidents>} found
 * @param {Promise<RankedFinding[]>} findings
 */
function problems(page, { service }, range, found, findings) {
  const allErrors = h(
    "a",
    { href: buildUrl("/errors", { service, ...viewParams(range) }), "data-nav": true },
    "View all",
  );
  const errors = asyncSection(
    page,
    getAnalysis("errors", range, page.signal, { service }),
    (result) => drawErrorSummary(result, range, service, MAX_ERROR_GROUPS),
  );
  /** @param {Incidents} result */
  const draw = ({ incidents, holds = [], state, notice: text }) => [
    ...incidentNotice(text),
    ...(incidents.length
      ? incidentList(
          incidents,
          findings,
          new Set(incidents.map(({ environment }) => environment)).size > 1,
        )
      : []),
    ...(state === "current" && !incidents.length
      ? [h("p", { class: "nothing" }, "No incidents in this time range.")]
      : []),
    ...holdSummary(holds, new Set(holds.map(({ environment }) => environment)).size > 1),
  ];
  return h(
    "div",
    { class: "service-diagnosis cards" },
    card("Incidents", null, asyncSection(page, found, draw)),
    card("Errors", allErrors, errors),
  );
}

/**
 * Render the endpoints of a service, and its other spans, as two sections.
 *
 * @param {Page} page
 * @param {Scope} scope
 * @param {TimeRange} range
 */
function operations(page, { service }, range) {
  const trendSteps = stepsOf(range, TREND_POINTS);
  const endpoints = getOperationTrends("endpoints", service, trendSteps, page.signal);
  const spans = getOperationTrends("operations", service, trendSteps, page.signal);
  /** @type {(label: string, param: string, rows: OperationRow[], steps: import("./steps.js").Steps) => HTMLElement} */
  const table = (label, param, rows, steps) =>
    card(
      label,
      null,
      sortedTable({
        label,
        param,
        first: "-total",
        noun: "operation",
        maxRows: MAX_OPERATIONS,
        rows,
        columns: [
          {
            key: "name",
            title: "Operation",
            by: ({ operation }) => operation,
            cell: ({ operation, kind }) =>
              h(
                "a",
                { href: serviceUrl({ service, operation, kind }, range), "data-nav": true },
                untrustedName(operation),
              ),
          },
          { key: "kind", title: "Kind", by: ({ kind }) => kind, cell: ({ kind }) => kind },
          ...metricColumns(rows, (row) => row, range),
          {
            key: "total",
            title: "Total time",
            isNumber: true,
            by: ({ total }) => total,
            cell: ({ total }) => formatMicros(total),
          },
          .../** @type {import("./table.js").Column<OperationRow>[]} */ (trendColumns(steps)),
        ],
      }),
      ...inexactNote(rows),
    );
  const keyOf = (/** @type {OperationRow} */ row) =>
    `${row.kind} ${row.foldedName ?? row.operation}`;
  return [
    asyncSection(
      page,
      endpoints,
      ({ operations: rows, steps }) => {
        const requests = rows.filter(({ healthCheck }) => !healthCheck);
        const checks = rows.filter(({ healthCheck }) => healthCheck);
        return [
          ...(requests.length ? [table("Endpoints", "sort", requests, steps)] : []),
          ...(checks.length ? [table("Health checks", "checks", checks, steps)] : []),
        ];
      },
      "service-part",
    ),
    asyncSection(
      page,
      Promise.all([endpoints, spans]),
      ([requests, { operations: all, steps }]) => {
        const listed = new Set(requests.operations.map(keyOf));
        const rows = all.filter((row) => !listed.has(keyOf(row)));
        if (!rows.length) return [];
        const others = table("Other operations", "operations", rows, steps);
        others.append(hint("These figures count spans and their error status, not requests."));
        return [others];
      },
      "service-part",
    ),
  ];
}
