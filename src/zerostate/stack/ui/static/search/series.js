// @ts-check
// Metrics query results: a chart and a table with links to traces.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { SeriesResult } from "./api.js" */
import { timeChart } from "../base/chart.js";
import { h, untrustedText } from "../base/dom.js";
import { duration, shortId } from "../base/format.js";
import { searchUrl } from "./url_state.js";
import { significantTokens, spanSelectorOf, unquoted } from "./tokens.js";

/** Maximum series in the chart; the table lists the rest. */
const MAX_LINES = 10;

const MAX_ROWS = 200;

const ESTIMATE_HINT =
  "Values marked ~ are estimated from sampled spans. Add with(extrapolate=false) to count stored spans.";

/** Synthetic labels added by metrics functions; these are not span fields. */
const SYNTHETIC_LABELS = ["__name__", "p", "__bucket", "__meta_type"];

/**
 * @param {Page} page
 * @param {Search} search
 * @param {SeriesResult[]} series Not empty.
 * @param {string} problem Reason why the results are partial, if they are.
 */
export function seriesView(page, search, series, problem) {
  const format = unitOf(search.query);
  const times = [...new Set(series.flatMap(({ values }) => [...values.keys()]))].sort(
    (a, b) => a - b,
  );
  const ordered = [...series].sort((a, b) => top(b) - top(a));
  const shown = ordered.slice(0, MAX_LINES);
  const named = shown.map((item, at) => ({
    label: nameOf(item),
    values: times.map((time) => item.values.get(time) ?? null),
    colour: "--service",
    className: `svc-${at}`,
  }));
  const open = (/** @type {number} */ startMs, /** @type {number} */ endMs) =>
    page.navigate(drillDownUrl(search, [], { startMs, endMs, lookback: "" }));
  const title =
    series.length > MAX_LINES
      ? `Top ${MAX_LINES} of ${series.length} series`
      : `${series.length} series`;
  const chart = timeChart({
    title,
    timesS: times.map((ms) => ms / 1000),
    series: named,
    format: marked(
      format,
      shown.some(({ isEstimate }) => isEstimate),
    ),
    heightPx: 260,
    onSelect: open,
    showsLatest: true,
  });
  return h(
    "div",
    { class: "series" },
    problem && h("p", { class: "results-status", role: "status" }, `Partial results: ${problem}.`),
    h(
      "div",
      { class: "card" },
      chart,
      h("p", { class: "hint" }, "Click a point or drag across a range to view traces."),
      series.some(({ isEstimate }) => isEstimate) && h("p", { class: "hint" }, ESTIMATE_HINT),
    ),
    h(
      "div",
      { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Series" },
      table(search, ordered, format),
    ),
  );
}

/**
 * @param {(value: number) => string} format
 * @param {boolean} isEstimate
 * @returns {(value: number) => string}
 */
function marked(format, isEstimate) {
  return isEstimate ? (value) => `~${format(value)}` : format;
}

/** @param {SeriesResult} series */
const top = ({ values }) => Math.max(...values.values());

/** @param {SeriesResult} series */
function nameOf({ labels }) {
  return labels.map(labelText).join(", ") || "all";
}

/** @param {[string, string]} label */
function labelText([name, value]) {
  if (name === "p") return `p${Number((Number(value) * 100).toPrecision(6))}`;
  // A string value is self-explanatory; other types need the label name.
  const text = unquoted(value);
  if (text) return text;
  return value === "nil" ? `${name} not set` : `${name} = ${value}`;
}

/**
 * Return the value formatter for a metrics query.
 *
 * @param {string} query
 * @returns {(value: number) => string}
 */
export function unitOf(query) {
  const words = significantTokens(query);
  const plain = (/** @type {number} */ value) =>
    `${Number(value.toPrecision(3)).toLocaleString("en-US")}`;
  const measures = words
    .filter(({ text }) => /^(rate|\w+_over_time)$/.test(text))
    .map(({ text }) => text);
  const [first] = measures;
  if (!first || measures.length > 1) return plain;
  if (first === "rate") return (value) => `${plain(value)}/s`;
  const of = words[words.findIndex(({ text }) => text === first) + 2]?.text ?? "";
  const isDuration = /duration$/i.test(of) && /^(avg|min|max|sum|quantile)_/.test(first);
  return isDuration ? (value) => duration(value * 1e9) : plain;
}

/**
 * Return the search URL for the traces that contribute to a series.
 *
 * @param {Search} search
 * @param {SeriesResult["labels"]} labels
 * @param {Search["range"]} range
 */
function drillDownUrl(search, labels, range) {
  const conditions = labels
    .filter(([name]) => !SYNTHETIC_LABELS.includes(name))
    .map(([name, value]) => `${name} = ${value}`);
  const spans = spanSelectorOf(search.query);
  const inner = /^\{([^{}]*)\}$/.exec(spans)?.[1].trim();
  let query = spans;
  if (conditions.length) {
    const own = inner ? [inner.includes("||") ? `(${inner})` : inner] : [];
    query =
      inner === undefined
        ? `${spans} | { ${conditions.join(" && ")} }`
        : `{ ${[...own, ...conditions].join(" && ")} }`;
  }
  return searchUrl({ ...search, query, range, sort: "" });
}

/**
 * @param {Search} search
 * @param {SeriesResult[]} series Sorted by peak value, descending.
 * @param {(value: number) => string} format
 */
function table(search, series, format) {
  const rows = series.slice(0, MAX_ROWS).map((item, at) => {
    const values = [...item.values.values()];
    const mean = values.reduce((sum, value) => sum + value, 0) / values.length;
    return h(
      "tr",
      {},
      h(
        "th",
        { scope: "row", class: `svc-${at}` },
        at < MAX_LINES && h("i", { class: "dot" }),
        untrustedText(nameOf(item)),
      ),
      ...[Math.min(...values), mean, Math.max(...values), values.at(-1) ?? 0].map((value) =>
        h("td", { class: "n" }, marked(format, item.isEstimate)(value)),
      ),
      h(
        "td",
        {},
        h(
          "a",
          { href: drillDownUrl(search, item.labels, search.range), "data-nav": true },
          "View traces",
        ),
        ...item.traceIds
          .slice(0, 3)
          .flatMap((id) => [
            " ",
            h(
              "a",
              { class: "mono", href: `/trace/${encodeURIComponent(id)}`, "data-nav": true },
              shortId(id),
            ),
          ]),
      ),
    );
  });
  const names = ["Series", "Min", "Mean", "Max", "Last", "Exemplars"];
  const head = h(
    "tr",
    {},
    ...names.map((name, at) => h("th", { scope: "col", class: at && at < 5 ? "n" : "" }, name)),
  );
  return h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows));
}
