// @ts-check
// Rendering of attribute comparisons: a headline and tables.

/** @import { Change, Comparison, Difference, Question, Then } from "./causes.js" */
import { h, outside } from "../base/dom.js";
import { plural, rate } from "../base/format.js";
import { headline, plainName } from "./causes.js";
import { share, time } from "./figures.js";
import { equals, spansWith, tracesUrl } from "./queries.js";

/** Display limits for attributes, values per attribute and operations. */
const MOST = { attributes: 8, values: 3, operations: 20 };

/** With fewer spans, shared attributes may be coincidental. */
const LEAST_SPANS = 3;

/**
 * @param {Question} question
 * @param {Comparison} found
 * @param {string[]} scope
 */
export function differences(question, { selection, baseline, attributes, operations }, scope) {
  const telling = attributes.filter(({ restatesSelection }) => !restatesSelection);
  const same = attributes.filter(({ restatesSelection }) => restatesSelection);
  /** @type {(more: string[]) => string} */
  const traces = (more) => tracesUrl(spansWith(...scope, ...question.conditions, ...more), question.times);
  const counts = h(
    "p",
    { class: "service-hint" },
    h("a", { href: traces([]), "data-nav": true }, plural(selection.spans, "span")),
    ` vs. ${plural(baseline.spans, "baseline span")}`,
  );
  const changed = operations?.length ? changes(question, operations) : null;
  if (!telling.length) {
    const isFew = Math.min(selection.spans, baseline.spans) < LEAST_SPANS;
    return h("div", {}, h("p", {}, isFew ? "Not enough spans to compare." : "No significant attribute differences."), counts, changed);
  }
  const first = telling[0].values[0];
  const [before, after] = headline(first, question);
  const name = h("strong", {}, outside(plainName(telling[0].attribute)), " = ", outside(String(first.value), "", "empty"));
  return h(
    "div",
    {},
    h("p", { class: "why-first" }, before, name, after),
    counts,
    h(
      "div",
      { class: "scroll" },
      h(
        "table",
        { class: "data why-table", "aria-label": "Differences" },
        h("thead", {}, h("tr", {}, ...["Attribute", "Value", ...question.titles].map((title) => h("th", { scope: "col" }, title)))),
        h("tbody", {}, ...telling.slice(0, MOST.attributes).flatMap((one) => rows(one, traces))),
      ),
    ),
    changed,
    same.length ? h("p", { class: "service-hint" }, "Redundant attributes: ", ...same.flatMap(({ attribute }, index) => [index ? ", " : "", outside(plainName(attribute))])) : null,
  );
}

/**
 * @param {Difference} difference
 * @param {(conditions: string[]) => string} traces
 */
function rows({ attribute, values }, traces) {
  return values.slice(0, MOST.values).map(({ value, selection, baseline }, index) => {
    const href = traces([equals(attribute, value)]);
    const shown = outside(String(value), "", "empty");
    return h(
      "tr",
      { class: index ? "" : "first" },
      h("th", { scope: "row" }, index ? h("span", { class: "visually-hidden" }, outside(plainName(attribute))) : outside(plainName(attribute))),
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
  return h("span", { class: "why-share" }, h("span", { class: "why-bar" }, fill), share(ratio));
}

/**
 * Render per-operation changes between two time ranges.
 *
 * @param {Question} question
 * @param {Change[]} operations
 */
function changes({ titles }, operations) {
  /** @type {(change: Change, figure: (then: Then) => string) => string} */
  const pair = ({ baseline, selection }, figure) => [baseline, selection].map((then) => (then ? figure(then) : "–")).join(" → ");
  const heads = ["Operation", "Rate", "Errors", "p95"].map((title, index) => h("th", { scope: "col", class: index ? "n" : "" }, title));
  return h(
    "div",
    { class: "scroll" },
    h(
      "table",
      { class: "data why-table" },
      h("caption", {}, `${titles[1]} → ${titles[0].toLowerCase()}`),
      h("thead", {}, h("tr", {}, ...heads)),
      h(
        "tbody",
        {},
        ...operations.slice(0, MOST.operations).map((one) =>
          h(
            "tr",
            {},
            h("th", { scope: "row" }, outside(one.operation)),
            h("td", { class: "n" }, pair(one, ({ callsPerSecond }) => rate(callsPerSecond))),
            h("td", { class: "n" }, pair(one, ({ errorRatio }) => share(errorRatio))),
            h("td", { class: "n" }, pair(one, ({ p95 }) => time(p95))),
          ),
        ),
      ),
    ),
  );
}
