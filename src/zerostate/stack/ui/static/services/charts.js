// @ts-check
// Rate, error and latency charts with drill-down to traces.

/** @import { Incidents, Point } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { History } from "./api.js" */
/** @import { Steps } from "./steps.js" */
import { microsUnit, rateUnit } from "../base/axis.js";
import { timeChart } from "../base/chart.js";
import { h } from "../base/dom.js";
import { rate } from "../base/format.js";
import { bandsOf, deploymentMarks } from "../incidents/model.js";
import { deploymentCommits } from "./deployments.js";
import { RED_RATIO, formatMicros, formatRatio, rejectedRatio } from "./format.js";
import { atLeast, spansWith, tracesUrl } from "./span_filters.js";
import { fillGaps } from "./steps.js";

/**
 * @param {Page} page
 * @param {Steps} steps
 * @param {History} history
 * @param {Promise<Incidents | null>} events
 */
export function historyCharts(page, steps, history, events) {
  const { condition, failedCondition, traces } = history;
  const all = traces?.all ?? spansWith(condition);
  const { timesS, at } = fillGaps(steps, history.points);
  /** @type {(value: (point: Point) => number, none?: number | null) => (number | null)[]} */
  const values = (value, none = null) => at.map((point) => (point ? value(point) : none));
  /** @type {(query: (point: Point | null) => string) => (fromMs: number, toMs: number) => void} */
  const open = (query) => (fromMs, toMs) => {
    const index = timesS.findLastIndex((atS) => atS * 1000 <= fromMs);
    page.navigate(
      tracesUrl(query(at[index] ?? null), {
        startMs: fromMs,
        endMs: toMs,
      }),
    );
  };
  const deployments = events.then((found) => deploymentMarks(found?.deployments ?? [], false));
  const periods = events.then((found) => (found?.incidents ?? []).flatMap(bandsOf));
  const shared = { timesS, endS: steps.endMs / 1000, deployments, periods };
  const charts = [
    timeChart({
      title: "Rate",
      ...shared,
      series: [{ label: "all", values: values((point) => point.callsPerSecond, 0) }],
      format: rate,
      unit: rateUnit,
      onSelect: open(() => all),
    }),
    timeChart({
      title: "Error rate",
      ...shared,
      series: [
        { label: "errors", values: values((point) => point.errorRatio), colour: "--bad" },
        ...(history.rejected
          ? [{ label: "rejected", values: values(rejectedRatio), colour: "--warn" }]
          : []),
      ],
      format: formatRatio,
      minTop: 10 * RED_RATIO,
      onSelect: open(
        (point) =>
          traces?.[point?.rejected && !history.errors ? "rejected" : "failed"] ??
          spansWith(condition, failedCondition),
      ),
    }),
    timeChart({
      title: "Latency",
      ...shared,
      series: [
        { label: "p99", values: values((point) => point.p99), colour: "--warn" },
        { label: "p95", values: values((point) => point.p95), colour: "--accent" },
        { label: "p50", values: values((point) => point.p50), colour: "--good" },
      ],
      format: formatMicros,
      unit: microsUnit,
      onSelect: open((point) => (point ? atLeast(all, point.p95) : all)),
    }),
  ];
  return h(
    "div",
    {},
    h(
      "div",
      { class: "cards service-charts" },
      ...charts.map((chart) => h("section", { class: "card" }, chart)),
    ),
    h(
      "p",
      { class: "service-hint charts-hint" },
      "Click a point or drag across a range to view traces. Shaded periods are incidents, and dashed lines are deployments.",
    ),
    deploymentCommits(events),
  );
}
