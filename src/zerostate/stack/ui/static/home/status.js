// @ts-check
// The top of the Overview: whether anything is wrong now, and the timeline.

/** @import { Incidents, Point } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { ServiceMetrics } from "./api.js" */
import { microsUnit, rateUnit } from "../base/axis.js";
import { timeChart } from "../base/chart.js";
import { h } from "../base/dom.js";
import { rate } from "../base/format.js";
import { rangeParams } from "../base/timerange.js";
import { incidentNotice } from "../incidents/list.js";
import { bandsOf, deploymentMarks } from "../incidents/model.js";
import { deploymentCommits } from "../services/deployments.js";
import {
  INCOMPLETE_HINT,
  RED_RATIO,
  formatMicros,
  formatRatio,
  rejectedRatio,
} from "../services/format.js";
import { fillGaps } from "../services/steps.js";
import { withParams } from "../services/urls.js";
import { figuresOf, perRequest, totalOf } from "./model.js";

/**
 * @param {Page} page
 * @param {import("./model.js").Verdict} verdict
 * @param {boolean} isPast Whether the time range is fixed.
 */
export function drawVerdict(page, { tone, title, detail, notice }, isPast) {
  const toNow = h(
    "a",
    { href: withParams(page.url, { start: "", end: "" }), "data-nav": true },
    "Back to now",
  );
  return h(
    "div",
    { class: `home-verdict ${tone}`, "data-testid": "verdict" },
    h("h2", notice === title ? { "data-testid": "incident-notice" } : {}, title),
    h("p", {}, detail),
    isPast && toNow,
    ...incidentNotice(notice === title ? "" : notice),
  );
}

/**
 * Render traffic, errors and latency on one time axis, with incidents and deployments.
 *
 * @param {Page} page
 * @param {ServiceMetrics} metrics
 * @param {Promise<Incidents | null>} found Never rejects.
 */
export function drawTimeline(page, { steps, services, current, incomplete }, found) {
  const { rows, scope } = figuresOf({ services, current });
  const total = totalOf(rows.map((service) => service.spans ?? service));
  const { timesS } = fillGaps(
    steps,
    services.flatMap(({ points = [] }) => points),
  );
  const byTime = Map.groupBy(
    services.flatMap(({ points = [] }) => points),
    (/** @type {Point} */ { start }) => start / 1e6,
  );
  const totals = timesS.map((atS) => totalOf(byTime.get(atS) ?? []));
  /** @type {(fromMs: number, toMs: number) => void} */
  const onSelect = (fromMs, toMs) => {
    // The figures have a resolution of one minute.
    const [startMs, endMs] = [
      Math.floor(fromMs / 60_000) * 60_000,
      Math.ceil(toMs / 60_000) * 60_000,
    ];
    page.navigate(
      withParams(page.url, { lookback: "", ...rangeParams({ startMs, endMs, lookback: "" }) }),
    );
  };
  const rejections = {
    title: "Rejected",
    ...perRequest(total, totals, rejectedRatio),
    format: formatRatio,
    colour: "--warn",
    minTop: 10 * RED_RATIO,
  };
  const lanes = [
    {
      title: "Requests",
      overall: total.callsPerSecond,
      values: totals.map(({ callsPerSecond }) => callsPerSecond),
      format: rate,
      unit: rateUnit,
      colour: "--accent",
    },
    {
      title: "Failed",
      ...perRequest(total, totals, ({ errorRatio }) => errorRatio),
      format: formatRatio,
      colour: "--bad",
      minTop: 10 * RED_RATIO,
    },
    ...(totals.some(({ rejected }) => rejected) ? [rejections] : []),
    {
      title: "p95 latency",
      ...perRequest(total, totals, ({ p95 }) => p95),
      format: formatMicros,
      unit: microsUnit,
      colour: "--accent",
    },
  ];
  const periods = found.then((result) =>
    (result?.incidents ?? []).flatMap((each) =>
      bandsOf(each).map((band) => ({ ...band, href: `/incidents/${each.id}`, label: each.title })),
    ),
  );
  const deployments = found.then((result) => deploymentMarks(result?.deployments ?? []));
  const charts = lanes.map(({ values, overall, colour, ...options }, at) => {
    const isLast = at === lanes.length - 1;
    const series = [{ label: options.title, values, overall, colour }];
    return timeChart({
      ...options,
      timesS,
      endS: steps.endMs / 1000,
      series,
      lane: isLast ? "last" : at ? "middle" : "first",
      heightPx: isLast ? 94 : at ? 54 : 70,
      periods,
      deployments,
      onSelect,
    });
  });
  return [
    ...charts,
    h(
      "p",
      { class: "hint" },
      `All services${services.some(({ healthChecks }) => healthChecks) ? ", without health checks" : ""}${services.some(({ forwarded }) => forwarded) ? "; a request through a proxy counts once" : ""}. Figures cover ${scope}; the p95 is the slowest service's. Shaded periods are incidents (red for failures, rejections and outages), and dashed lines are deployments. Drag to select a range.`,
    ),
    ...(incomplete ? [h("p", { class: "hint" }, INCOMPLETE_HINT)] : []),
    deploymentCommits(found),
  ];
}
