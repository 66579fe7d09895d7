// @ts-check
// Rendering of attribute comparisons: a headline and tables.

/** @import { AttributeDifference, CallMetrics, Comparison, OperationChange } from "../../responses.js" */
/** @import { ComparisonSpec } from "./comparisons.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { number, plural, rate } from "../base/format.js";
import { reasonList } from "../incidents/reasons.js";
import { headline, plainName } from "./comparisons.js";
import { formatMicros, formatRatio } from "./format.js";
import { equals, spansWith, tracesUrl } from "./span_filters.js";

/** Display limits for attributes, values per attribute and operations. */
const LIMITS = { attributes: 8, values: 3, operations: 20 };

/** With fewer spans, shared attributes may be coincidental. */
const MIN_SPANS = 3;

/**
 * @param {ComparisonSpec} spec
 * @param {Comparison} comparison
 * @param {string[]} scope
 */
export function differences(
  spec,
  { selection, baseline, attributes, operations, summary, estimated, causes },
  scope,
) {
  const significant = attributes.filter(({ restatesSelection }) => !restatesSelection);
  const redundant = attributes.filter(({ restatesSelection }) => restatesSelection);
  /** @type {(more: string[]) => string} */
  const traces = (more) => tracesUrl(spansWith(...scope, ...spec.conditions, ...more), spec.times);
  const sample =
    selection.sampledSpans || baseline.sampledSpans
      ? `a sample of ${plural(selection.sampledSpans ?? selection.spans, "span")} and ${plural(baseline.sampledSpans ?? baseline.spans, "baseline span")}`
      : "sampled spans";
  const counts = h(
    "p",
    { class: "service-hint" },
    h("a", { href: traces([]), "data-nav": true }, plural(selection.spans, "span")),
    ` vs. ${plural(baseline.spans, "baseline span")}`,
    estimated ? `. Figures are estimated from ${sample}.` : "",
  );
  const found = causes?.[0]?.reasons ?? [];
  const reasons = found.length > 0 && reasonList(found);
  const changed = operations?.length
    ? h(
        "div",
        {},
        h(
          "p",
          { class: "why-first" },
          summary
            ? untrustedText(summary)
            : "No operation changed significantly in latency or errors.",
        ),
        reasons,
        changes(spec, operations),
      )
    : summary
      ? h("div", {}, h("p", { class: "why-first" }, untrustedText(summary)), reasons)
      : null;
  if (!significant.length) {
    const isFew = Math.min(selection.spans, baseline.spans) < MIN_SPANS;
    return h(
      "div",
      {},
      changed ?? reasons,
      h("p", {}, isFew ? "Not enough spans to compare." : "No significant attribute differences."),
      counts,
    );
  }
  const first = significant[0].values[0];
  const [before, after] = headline(first, spec);
  const name = h(
    "strong",
    {},
    untrustedText(plainName(significant[0].attribute)),
    " = ",
    untrustedText(String(first.value), "", "empty"),
  );
  return h(
    "div",
    {},
    changed,
    h("p", { class: changed ? "" : "why-first" }, before, name, after),
    !changed && reasons,
    counts,
    h(
      "div",
      { class: "scroll" },
      h(
        "table",
        { class: "data why-table", "aria-label": "Differences" },
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            ...["Attribute", "Value", ...spec.titles].map((title) =>
              h("th", { scope: "col" }, title),
            ),
          ),
        ),
        h(
          "tbody",
          {},
          ...significant.slice(0, LIMITS.attributes).flatMap((item) => rows(item, traces)),
        ),
      ),
    ),
    redundant.length
      ? h(
          "p",
          { class: "service-hint" },
          "Redundant attributes: ",
          ...redundant.flatMap(({ attribute }, index) => [
            index ? ", " : "",
            untrustedText(plainName(attribute)),
          ]),
        )
      : null,
  );
}

/**
 * @param {AttributeDifference} difference
 * @param {(conditions: string[]) => string} traces
 */
function rows({ attribute, values }, traces) {
  return values.slice(0, LIMITS.values).map(({ value, selection, baseline }, index) => {
    const href = traces([equals(attribute, /** @type {string | number} */ (value))]);
    const shown = untrustedText(String(value), "", "empty");
    return h(
      "tr",
      { class: index ? "" : "first" },
      h(
        "th",
        { scope: "row" },
        index
          ? h("span", { class: "visually-hidden" }, untrustedText(plainName(attribute)))
          : untrustedText(plainName(attribute)),
      ),
      h("td", {}, selection.spans ? h("a", { href, "data-nav": true }, shown) : shown),
      h("td", {}, bar(selection.share, "selected")),
      h("td", {}, bar(baseline.share, "others")),
    );
  });
}

/**
 * @param {number} ratio
 * @param {string} className
 */
function bar(ratio, className) {
  const fill = h("i", { class: className });
  fill.style.setProperty("width", `${(ratio * 100).toFixed(1)}%`);
  return h(
    "span",
    { class: "why-share" },
    h("span", { class: "why-bar" }, fill),
    formatRatio(ratio),
  );
}

/**
 * Render per-operation changes between two time ranges or versions.
 *
 * @param {ComparisonSpec} spec
 * @param {OperationChange[]} operations
 */
function changes({ titles }, operations) {
  /** @type {(change: OperationChange, figure: (period: CallMetrics) => string) => string} */
  const pair = ({ baseline, selection }, figure) =>
    [baseline, selection].map((period) => (period ? figure(period) : "–")).join(" → ");
  const hasRates =
    (operations[0].selection ?? operations[0].baseline)?.callsPerSecond !== undefined;
  const heads = ["Operation", hasRates ? "Rate" : "Calls", "Errors", "p95"].map((title, index) =>
    h("th", { scope: "col", class: index ? "n" : "" }, title),
  );
  return h(
    "div",
    { class: "scroll" },
    h(
      "table",
      { class: "data why-table" },
      h("caption", {}, `${titles[1]} → ${hasRates ? titles[0].toLowerCase() : titles[0]}`),
      h("thead", {}, h("tr", {}, ...heads)),
      h(
        "tbody",
        {},
        ...operations.slice(0, LIMITS.operations).map((item) =>
          h(
            "tr",
            {},
            h("th", { scope: "row" }, untrustedName(item.operation)),
            h(
              "td",
              { class: "n" },
              pair(item, ({ calls, callsPerSecond }) =>
                callsPerSecond === undefined ? number(calls) : rate(callsPerSecond),
              ),
            ),
            h(
              "td",
              { class: "n" },
              pair(item, ({ errorRatio }) => formatRatio(errorRatio)),
            ),
            h(
              "td",
              { class: "n" },
              pair(item, ({ p95 }) => formatMicros(p95)),
            ),
          ),
        ),
      ),
    ),
  );
}
