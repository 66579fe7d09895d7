// @ts-check
// The OTLP metrics of a service: a list, and a chart of the selected one.

/** @import { Metric, MetricChart } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Steps } from "../services/steps.js" */
import { getJson } from "../base/api.js";
import { displayName, h, notice, untrustedText } from "../base/dom.js";
import { plural } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { buildUrl, rangeParams, rangePicker } from "../base/timerange.js";
import { byUrgency } from "../home/model.js";
import { environmentPicker } from "../services/environment.js";
import { fitSteps, stepsOf } from "../services/steps.js";
import { readView, serviceUrl, withParams } from "../services/urls.js";
import { getChart, getMetrics, metricChart } from "./chart.js";

const CHART_POINTS = 120;

/** @type {Record<string, string>} */
const KINDS = {
  gauge: "Gauge",
  counter: "Counter",
  up_down_counter: "Up-down counter",
  histogram: "Histogram",
};

/** @type {Record<string, string>} */
const STATISTICS = {
  percentiles: "Percentiles",
  rate: "Rate",
  increase: "Increase per step",
  count: "Count per step",
  sum: "Sum",
  avg: "Average",
  min: "Minimum",
  max: "Maximum",
};

const NO_METRIC = { name: "", kind: "", unit: "", groupBy: "", statistic: "", attributes: "" };

/** The list's filter and scroll position, which outlive the selection of a metric. */
const listState = { filter: "", scrollTop: 0 };

/** @param {Page} page */
export async function show(page) {
  setTitle("Metrics");
  const params = page.url.searchParams;
  const range = readView(params);
  const all = await getMetrics("", range, page.signal);
  const service = params.get("service") || (await defaultService(all.services, range, page.signal));
  // The name may be qualified differently than in the list, or the list may be truncated.
  const isListed = !service || (all.services.includes(service) && !all.truncated);
  const metrics = isListed
    ? all.metrics.filter((metric) => metric.service === service)
    : (await getMetrics(service, range, page.signal)).metrics;
  const filters = rangePicker(page, range);
  filters.prepend(...environmentPicker(page, all.environments));
  if (service) {
    const names = [...new Set([...all.services, service])].map((name) => [name, displayName(name)]);
    filters.prepend(
      picker("Service", names, service, (name) =>
        page.navigate(withParams(page.url, { ...NO_METRIC, service: name })),
      ),
    );
  }
  const head = h("div", { class: "view-head" }, h("h1", {}, "Metrics"), filters);
  if (!metrics.length) {
    const advice = h(
      "p",
      {},
      "Try a wider range, or export metrics to the OTLP endpoint of your traces with ",
      h("code", {}, "OTEL_METRICS_EXPORTER=otlp"),
      ". SDKs export once a minute.",
    );
    page.view.replaceChildren(head, notice("empty", "No metrics in this time range", advice));
    return;
  }
  const named = metrics.filter(({ name }) => name === params.get("name"));
  const exact = named.find(
    ({ kind, unit }) => kind === params.get("kind") && unit === (params.get("unit") ?? ""),
  );
  const selected =
    exact ?? named[0] ?? metrics.find(({ name }) => /server.*duration/.test(name)) ?? metrics[0];
  const list = metricList(page, metrics, selected);
  page.view.replaceChildren(
    head,
    h("div", { class: "metric-view" }, list, details(page, selected, range)),
  );
  list.querySelector("ul")?.scrollTo(0, listState.scrollTop);
}

/**
 * Return the first service in the order of the Overview that has metrics.
 *
 * @param {string[]} names
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 */
async function defaultService(names, { startMs, endMs, environment }, signal) {
  if (names.length < 2) return names[0];
  const url = buildUrl("/api/zs/services", {
    start: Math.floor(startMs) * 1000,
    end: Math.ceil(endMs) * 1000,
    environment,
  });
  const { services } = await getJson(url, signal);
  return byUrgency(services).find(({ service }) => names.includes(service))?.service ?? names[0];
}

/**
 * Fetch a chart, omitting the time before its first value.
 *
 * @param {Metric & {attributes: string}} metric
 * @param {string[]} groupBy
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 */
async function getFittedChart(metric, groupBy, range, signal) {
  let steps = stepsOf(range, CHART_POINTS);
  for (;;) {
    const chart = await getChart(metric, groupBy, steps, signal);
    const firstSteps = chart.groups.flatMap(({ values }) =>
      Object.values(values).map((line) => line.findIndex((value) => value !== null)),
    );
    const first = Math.min(...firstSteps.filter((step) => step >= 0));
    // Each round locates the first value to within a step, and the steps get shorter.
    const fitted = fitSteps(steps, steps.startMs + first * steps.stepMin * 60_000);
    if (fitted.startMs <= steps.startMs) return { steps, chart };
    steps = fitted;
  }
}

/**
 * @param {string} label
 * @param {string[][]} options Values and labels.
 * @param {string} selected
 * @param {(value: string) => void} onChange
 */
function picker(label, options, selected, onChange) {
  const select = h(
    "select",
    { "aria-label": label },
    ...options.map(([value, text]) => h("option", { value, selected: value === selected }, text)),
  );
  select.addEventListener("change", () => onChange(select.value));
  return select;
}

/**
 * @param {Page} page
 * @param {Metric[]} metrics
 * @param {Metric} selected
 */
function metricList(page, metrics, selected) {
  const items = metrics.map((metric) => {
    const { service, name, kind, unit } = metric;
    const href = withParams(page.url, { ...NO_METRIC, service, name, kind, unit });
    return h(
      "li",
      {},
      h(
        "a",
        { href, "data-nav": true, "aria-current": metric === selected && "true" },
        untrustedText(name),
      ),
    );
  });
  const input = h("input", {
    type: "search",
    placeholder: `Filter ${plural(metrics.length, "metric")}`,
    "aria-label": "Filter metrics",
    value: listState.filter,
  });
  const filter = () => {
    listState.filter = input.value;
    for (const [index, item] of items.entries())
      item.hidden = !metrics[index].name.toLowerCase().includes(input.value.trim().toLowerCase());
  };
  input.addEventListener("input", filter);
  filter();
  const list = h("ul", { onscroll: () => (listState.scrollTop = list.scrollTop) }, ...items);
  return h("section", { class: "card metric-list", "aria-label": "Metrics" }, input, list);
}

/**
 * Render the active attribute filters, and pickers for the key and value of another.
 *
 * @param {Page} page
 * @param {Metric & {attributes: string}} metric The server has accepted its `attributes`.
 * @param {string[]} keys
 * @param {Steps} steps
 * @param {(attributes: string) => void} onChange
 */
function filterControls(page, metric, keys, steps, onChange) {
  const filters = Object.entries(JSON.parse(metric.attributes || "{}"));
  const apply = (/** @type {[string, unknown][]} */ next) =>
    onChange(next.length ? JSON.stringify(Object.fromEntries(next)) : "");
  const values = h("span");
  /** @param {string} key */
  const offerValues = (key) => {
    /** @param {MetricChart} chart */
    const draw = ({ groups, omittedValues = [] }) => {
      const texts = [...groups.flatMap(({ labels }) => labels[key] ?? []), ...omittedValues];
      texts.sort(new Intl.Collator("en", { numeric: true }).compare);
      const options = [
        ["", "Select a value"],
        ...texts.map((text, at) => [String(at), displayName(text)]),
      ];
      return [
        picker("Filter value", options, "", (at) => apply([...filters, [key, texts[Number(at)]]])),
      ];
    };
    values.replaceChildren(
      key && asyncSection(page, getChart(metric, [key], steps, page.signal), draw),
    );
  };
  const unused = keys.filter((key) => !filters.some(([other]) => other === key));
  return [
    unused.length > 0 &&
      h(
        "label",
        {},
        "Filter by ",
        picker(
          "Filter by",
          ["", ...unused].map((key) => [key, displayName(key) || "Nothing"]),
          "",
          offerValues,
        ),
      ),
    values,
    ...filters.map(([key, value]) =>
      h(
        "button",
        {
          type: "button",
          title: "Remove this filter",
          onclick: () => apply(filters.filter(([other]) => other !== key)),
        },
        untrustedText(`${key} = ${value}`),
        " ×",
      ),
    ),
  ];
}

/**
 * @param {Page} page
 * @param {Metric} metric
 * @param {TimeRange} range
 */
function details(page, metric, range) {
  const { service, name, kind, unit } = metric;
  const params = page.url.searchParams;
  const groupBy = params.get("groupBy") ?? "";
  const attributes = params.get("attributes") ?? "";
  /** @param {Record<string, string>} changes */
  const go = (changes) =>
    page.navigate(withParams(page.url, { service, name, kind, unit, ...changes }));
  /** @type {(startMs: number, endMs: number) => void} */
  const zoom = (startMs, endMs) =>
    go({ lookback: "", ...rangeParams({ startMs, endMs, lookback: "" }) });
  /** @param {{chart: MetricChart, steps: Steps}} fitted */
  const draw = ({ chart, steps }) => {
    const available = [...new Set(chart.groups.flatMap(({ values }) => Object.keys(values)))];
    if (!groupBy && available.includes("p95")) available.unshift("percentiles");
    const statistic =
      [params.get("statistic"), "percentiles"].find((key) => key && available.includes(key)) ??
      chart.statistic ??
      "";
    const keys = [...new Set(["", ...(chart.attributes ?? []), groupBy])].map((key) => [
      key,
      displayName(key) || "Nothing",
    ]);
    const statistics = available.map((key) => [key, STATISTICS[key] ?? key]);
    const seriesCount = chart.groups.reduce((total, group) => total + group.seriesCount, 0);
    const title = chart.groups.length
      ? `${STATISTICS[statistic] ?? statistic} of ${seriesCount} series, in steps of ${steps.stepMin} min`
      : displayName(name);
    return [
      h(
        "div",
        { class: "metric-controls" },
        h(
          "label",
          {},
          "Group by ",
          picker("Group by", keys, groupBy, (key) => go({ groupBy: key })),
        ),
        statistics.length > 0 &&
          h(
            "label",
            {},
            "Statistic ",
            picker("Statistic", statistics, statistic, (key) => go({ statistic: key })),
          ),
        ...filterControls(page, { ...metric, attributes }, chart.attributes ?? [], steps, (next) =>
          go({ attributes: next }),
        ),
      ),
      ...metricChart({ title, name, chart, steps, statistic, heightPx: 340, onSelect: zoom }),
    ];
  };
  return h(
    "section",
    { class: "card" },
    h(
      "div",
      { class: "card-head" },
      h("h2", {}, untrustedText(name)),
      h("a", { href: serviceUrl({ service }, range), "data-nav": true }, "View service"),
    ),
    h(
      "p",
      { class: "service-hint" },
      untrustedText(
        [KINDS[kind], unit && `unit: ${unit}`, metric.description].filter(Boolean).join(" · "),
      ),
    ),
    asyncSection(
      page,
      getFittedChart({ ...metric, attributes }, groupBy ? [groupBy] : [], range, page.signal),
      draw,
    ),
  );
}
