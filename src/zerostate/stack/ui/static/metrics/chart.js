// @ts-check
// Queries and charts of OTLP metrics.

/** @import { MetricChart, MetricList } from "../../responses.js" */
/** @import { Steps } from "../services/steps.js" */
import { getJson } from "../base/api.js";
import { timeChart } from "../base/chart.js";
import { displayName, h } from "../base/dom.js";
import { plural, truncate } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { formatter } from "./units.js";

const PALETTE_SIZE = 12;
const MAX_LABEL_CHARS = 60;

/** The lines of an ungrouped histogram, coloured like a service's latency. */
const PERCENTILES = [
  ["p99", "--warn"],
  ["p95", "--accent"],
  ["p50", "--good"],
];

/** @param {{startMs: number, endMs: number, environment?: string}} range */
const rangeQuery = ({ startMs, endMs, environment }) => ({
  start: Math.round(startMs),
  end: Math.round(endMs),
  environment,
});

/**
 * @param {string} service Empty for all services.
 * @param {{startMs: number, endMs: number, environment?: string}} range
 * @param {AbortSignal} signal
 * @returns {Promise<MetricList>}
 */
export function getMetrics(service, range, signal) {
  return getJson(buildUrl("/api/zs/metrics", { service, ...rangeQuery(range) }), signal);
}

/**
 * @param {{service: string, name: string, kind?: string, unit?: string, attributes?: string}} metric `attributes` is a filter, as a JSON object.
 * @param {string[]} groupBy
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @returns {Promise<MetricChart>}
 */
export function getChart({ service, name, kind, unit, attributes }, groupBy, steps, signal) {
  const url = buildUrl("/api/zs/metrics/chart", {
    service,
    name,
    kind,
    unit,
    attributes,
    ...rangeQuery(steps),
    step: `${steps.stepMin}m`,
  });
  return getJson(
    url + groupBy.map((key) => `&groupBy=${encodeURIComponent(key)}`).join(""),
    signal,
  );
}

/**
 * Render a chart with its exemplars and caveats.
 *
 * @param {{title: string, name: string, chart: MetricChart, steps: Steps, statistic: string, heightPx?: number, onSelect?: (fromMs: number, toMs: number) => void}} options
 *   The statistic "percentiles" draws three lines for the first group.
 */
export function metricChart({ title, name, chart, steps, statistic, heightPx, onSelect }) {
  const { groups, kind = "", unit = "", omittedGroups = 0 } = chart;
  if (!groups.length)
    return [
      h(
        "p",
        { class: "service-hint" },
        `${title}: no values in this time range yet. Rates need two exports.`,
      ),
    ];
  const length = Object.values(groups[0].values)[0].length;
  const timesS = Array.from(
    { length },
    (_, step) => steps.startMs / 1000 + step * steps.stepMin * 60,
  );
  const format = formatter({ name, kind, unit }, statistic);
  const lines =
    statistic === "percentiles"
      ? PERCENTILES.map(([key, colour]) => ({ group: groups[0], key, label: key, colour }))
      : groups.map((group, index) => ({
          group,
          key: statistic,
          label: truncate(
            displayName(
              Object.values(group.labels)
                .map((text) => text ?? "(none)")
                .join(", ") || statistic,
            ),
            MAX_LABEL_CHARS,
          ),
          ...(groups.length > 1
            ? { colour: "--service", className: `svc-${index % PALETTE_SIZE}` }
            : {}),
        }));
  // An exemplar is one measurement, which is not comparable with a rate or a total.
  const isOnScale =
    kind === "gauge" || (kind === "histogram" && !["rate", "count", "sum"].includes(statistic));
  const formatExemplar = formatter({ name, kind, unit }, "avg");
  const markers = groups.flatMap(({ exemplars }, index) =>
    exemplars.map(({ timeUnixNano, value, traceId, spanId }) => ({
      timeS: Number(timeUnixNano) / 1e9,
      series: groups.length > 1 ? index : undefined,
      value: isOnScale ? value : 0,
      href: buildUrl(`/trace/${encodeURIComponent(traceId)}`, { span: spanId }),
      label: `Exemplar of ${formatExemplar(value)}: open its trace`,
    })),
  );
  const series = lines.map(({ group, key, ...line }) => ({
    ...line,
    values: group.values[key] ?? timesS.map(() => null),
  }));
  const hints = [
    markers.length > 0 &&
      "Each ◆ is an exemplar (▲ if above the scale); click it to open its trace.",
    /^p/.test(statistic) && "Percentiles are estimated from buckets.",
    lines.some(({ group, key }) => group.lowerBounds[key]) &&
      "Some exceed the highest bucket bound, so the true values may be higher.",
    omittedGroups > 0 && `${plural(omittedGroups, "smaller group")} omitted.`,
  ].filter(Boolean);
  return [
    timeChart({ title, timesS, series, format, heightPx, markers, onSelect, showsLatest: true }),
    ...(hints.length ? [h("p", { class: "service-hint" }, hints.join(" "))] : []),
    ...chart.warnings.map((text) =>
      h(
        "p",
        { class: "metric-warning", role: "status" },
        `${text[0].toUpperCase()}${text.slice(1)}.`,
      ),
    ),
  ];
}
