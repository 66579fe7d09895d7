// @ts-check
// The log messages and metrics that changed during an incident.

/** @import { ConcurrentChanges, Incident } from "../../responses.js" */
import { sparkline } from "../base/chart.js";
import { h, untrustedText } from "../base/dom.js";
import { plural } from "../base/format.js";
import { card } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { viewParams } from "../services/urls.js";
import { attributesText, axisOf, changeText, periodOf, rangeAround, severityOf } from "./model.js";

/**
 * Render the changes, folded away: a reason states those that matter, and the others are probably effects.
 *
 * @param {Incident} incident
 * @param {ConcurrentChanges} changes
 */
export function changeCards(incident, { services, logs, metrics, complete }) {
  const range = rangeAround(incident);
  /** @type {(noun: string, href: string, items: HTMLElement[]) => HTMLElement} */
  const section = (noun, href, items) =>
    card(
      `${noun} that changed`,
      link(href, "View all"),
      h("ul", { class: "entries" }, ...items),
      h(
        "p",
        { class: "hint" },
        "Before → during the incident. A change at the same time need not be its cause. ",
        !complete && "The comparison is incomplete, so changes may be missing.",
      ),
    );
  const logsUrl = (/** @type {Record<string, string>} */ params) =>
    buildUrl("/logs", { ...params, ...viewParams(range) });
  const metricsUrl = (/** @type {Record<string, string>} */ params) =>
    buildUrl("/service-metrics", { ...params, ...viewParams(range) });
  const logItems = logs.map((log) =>
    h(
      "li",
      { "data-testid": "log-change" },
      link(
        logsUrl({ service: log.service, words: log.words.join(" ") }),
        untrustedText(log.example, "main mono", "empty"),
      ),
      h(
        "p",
        {},
        h("b", {}, changeText(log)),
        untrustedText(log.service),
        log.warning && h("span", { class: "mark warn" }, "warning or error"),
      ),
    ),
  );
  const { timesS, endS, skipped } = axisOf(incident);
  const [from, to] = Object.values(periodOf(incident)).map(
    (atMs) => ((atMs / 1000 - timesS[0]) / (endS - timesS[0])) * 100,
  );
  const metricItems = metrics.map((metric) => {
    const { service, name, kind, unit, statistic, attributes, values } = metric;
    const trend = sparkline(values.slice(skipped), `Trend: ${changeText(metric)}`);
    trend.style.background = `linear-gradient(to right, transparent ${from}%, var(--${severityOf(incident) === "error" ? "bad" : "warn"}-soft) ${from}% ${to}%, transparent ${to}%)`;
    return h(
      "li",
      { class: "metric-change", "data-testid": "metric-change" },
      link(
        metricsUrl({
          service,
          name,
          kind,
          unit,
          statistic,
          attributes: JSON.stringify(attributes),
        }),
        untrustedText(name, "main mono"),
      ),
      h(
        "p",
        {},
        h("b", {}, changeText(metric)),
        untrustedText(service),
        attributesText(metric) && untrustedText(attributesText(metric)),
      ),
      values.length > 0 && trend,
    );
  });
  if (!logs.length && !metrics.length) return [];
  const cards = h(
    "div",
    { class: "cards" },
    logs.length > 0 && section("Logs", logsUrl({ service: services[0] }), logItems),
    metrics.length > 0 && section("Metrics", metricsUrl({ service: services[0] }), metricItems),
  );
  const counts = [
    logs.length && plural(logs.length, "log message"),
    metrics.length && plural(metrics.length, "metric"),
  ];
  const label = `Changes at the same time: ${counts.filter(Boolean).join(", ")}`;
  return [
    h("details", { class: "incident-cards incident-effects" }, h("summary", {}, label), cards),
  ];
}
