// @ts-check
// Runtime metrics below a service's latency, on the same time axis.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Steps } from "../services/steps.js" */
import { h } from "../base/dom.js";
import { plural } from "../base/format.js";
import { asyncSection, errorNotice } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { viewParams } from "../services/urls.js";
import { getChart, getMetrics, metricChart } from "./chart.js";

/**
 * Render the section, which stays empty if the service exports no metrics.
 *
 * @param {Page} page
 * @param {string} service
 * @param {TimeRange} range
 * @param {Steps} steps
 */
export function runtimeMetrics(page, service, range, steps) {
  const section = h("div", { class: "metric-runtime" });
  /** @type {(text: string, params?: Record<string, string>) => HTMLElement} */
  const link = (text, params) =>
    h(
      "a",
      {
        href: buildUrl("/service-metrics", { service, ...params, ...viewParams(range) }),
        "data-nav": true,
      },
      text,
    );
  getMetrics(service, steps, page.signal)
    .then(({ metrics, runtime }) => {
      if (!metrics.length) return;
      const cards = runtime.map(({ title, name, statistic, groupBy }) =>
        asyncSection(
          page,
          getChart({ service, name }, groupBy, steps, page.signal),
          (chart) => [
            ...metricChart({ title, name, chart, steps, statistic, heightPx: 140 }),
            h("p", { class: "service-hint" }, link(name, { name, statistic, groupBy: groupBy[0] })),
          ],
          "card",
        ),
      );
      section.append(
        h(
          "div",
          { class: "card-head" },
          cards.length
            ? h("h2", {}, "Runtime")
            : h("p", { class: "hint" }, "This service exports no runtime metrics."),
          link(`View ${plural(metrics.length, "metric")}`),
        ),
        h("div", { class: "cards" }, ...cards),
      );
    })
    .catch(
      (error) =>
        page.signal.aborted || section.append(errorNotice(error, page, "Cannot load metrics")),
    );
  return section;
}
