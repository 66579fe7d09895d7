// @ts-check
// A rule's values and firing episodes over the last 24 hours, computed from stored spans.

/** @import { Firing, RuleStatus } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { timeChart } from "../base/chart.js";
import { h, untrustedText } from "../base/dom.js";
import { dateMinute, duration } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { measuresQueues, ownLabels, valueFormat } from "./labels.js";

/** Maximum number of episodes listed. */
const MAX_EPISODES = 20;

/**
 * @param {Page} page
 * @param {RuleStatus} rule
 */
export function history(page, rule) {
  if (rule.spans === "running" || rule.spans === "abandoned") {
    const note = h(
      "p",
      { class: "hint" },
      "Group: ",
      untrustedText(rule.group),
      ` · Measures ${rule.spans} spans, which have no history`,
    );
    return h("div", { class: "rule-history" }, note, h("pre", { tabindex: 0 }, rule.expr.trim()));
  }
  const response = getJson(
    `/api/zs/alerts/history?${new URLSearchParams({ rule: rule.id })}`,
    page.signal,
  );
  return h(
    "div",
    { class: "rule-history" },
    h(
      "p",
      { class: "hint" },
      "Group: ",
      untrustedText(rule.group),
      ` · Evaluation window: ${duration(rule.rangeSeconds * 1e9)}`,
    ),
    h("pre", { tabindex: 0 }, rule.expr.trim()),
    asyncSection(page, response, ({ points, fired, error }) => [
      chart(page, rule, points),
      episodes(rule, fired, error),
    ]),
  );
}

/**
 * @param {Page} page
 * @param {RuleStatus} rule
 * @param {[number, number | null][]} points Pairs of timestamp (ns) and value.
 */
function chart(page, rule, points) {
  if (!points.length)
    return h(
      "p",
      { class: "hint" },
      `The chart appears once the stored spans cover ${duration(rule.rangeSeconds * 1e9)}.`,
    );
  return timeChart({
    title: "Last 24 hours",
    timesS: points.map(([ns]) => ns / 1e9),
    series: [
      { label: "Value", values: points.map(([, value]) => value) },
      { label: "Threshold", values: points.map(() => rule.threshold), colour: "--bad" },
    ],
    format: valueFormat(rule),
    heightPx: 150,
    onSelect: (fromMs, toMs) => page.navigate(evidenceUrl(rule, fromMs, toMs)),
  });
}

/**
 * Return the URL of the traces or queues behind a range of evaluations. Each evaluation covers the
 * preceding window, so the range is extended backwards.
 *
 * @param {RuleStatus} rule
 * @param {number} fromMs
 * @param {number} toMs
 */
function evidenceUrl(rule, fromMs, toMs) {
  const path = rule.logFilters ? "/logs" : measuresQueues(rule) ? "/queues" : "/search";
  return buildUrl(path, {
    traceql: rule.traceql,
    ...rule.logFilters,
    ...rangeParams({ startMs: fromMs - rule.rangeSeconds * 1000, endMs: toMs, lookback: "" }),
  });
}

/**
 * @param {RuleStatus} rule
 * @param {Firing[]} fired
 * @param {string | null} error
 */
function episodes(rule, fired, error) {
  if (error) return h("p", { class: "absent" }, untrustedText(error));
  if (!fired.length)
    return h("p", { class: "nothing" }, "This rule would not have fired in the last 24 hours.");
  const format = valueFormat(rule);
  const rows = fired
    .slice(-MAX_EPISODES)
    .reverse()
    .map(({ startsAt, endsAt, value, labels }) => {
      return h(
        "tr",
        {},
        h(
          "th",
          { scope: "row" },
          h(
            "a",
            {
              href: evidenceUrl(
                rule,
                Date.parse(startsAt),
                endsAt ? Date.parse(endsAt) : Date.now(),
              ),
              "data-nav": true,
            },
            dateMinute(BigInt(Date.parse(startsAt)) * 1_000_000n),
          ),
        ),
        h(
          "td",
          {},
          endsAt ? duration((Date.parse(endsAt) - Date.parse(startsAt)) * 1e6) : "ongoing",
        ),
        h("td", { class: "n" }, format(value)),
        h("td", {}, h("div", { class: "chips" }, ...labelChips(ownLabels(rule, labels)))),
      );
    });
  const head = h(
    "tr",
    {},
    ...["Fired at", "Duration", "Value", "Labels"].map((name) =>
      h("th", { scope: "col", class: name === "Value" && "n" }, name),
    ),
  );
  return h(
    "div",
    { class: "scroll", tabindex: 0 },
    h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows)),
  );
}

/** @param {[string, string][]} labels */
export function labelChips(labels) {
  return labels.map(([name, value]) =>
    h("span", { class: "chip" }, h("b", {}, untrustedText(name)), untrustedText(value)),
  );
}
