// @ts-check
// Side-by-side comparison of two service versions.

/** @import { ComparisonSpec, Interval } from "./comparisons.js" */
import { getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { escapeName, number, truncate } from "../base/format.js";
import { formatMicros, formatRatio } from "./format.js";
import { withParams } from "./urls.js";
import { spansWith } from "./span_filters.js";

const VERSION = "resource.service.version";

/** @typedef {{version: string, spans: number, errors: number, p50: number, p95: number}} VersionFigures */

/**
 * @param {URLSearchParams} params
 * @param {string[]} conditions
 * @param {Interval} range
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} In descending natural order.
 */
export async function versionsOf(params, conditions, range, signal) {
  const query = new URLSearchParams({
    q: spansWith(...conditions),
    start: String(Math.floor(range.startMs / 1000)),
    end: String(Math.ceil(range.endMs / 1000)),
  });
  const { tagValues } = await getJson(
    `/tempo/api/v2/search/tag/resource.service.version/values?${query}`,
    signal,
  );
  const known = (tagValues ?? []).map((/** @type {{value: unknown}} */ item) => String(item.value));
  const requested = ["version", "with"]
    .map((name) => params.get(name))
    .filter((item) => item !== null);
  return [...new Set([...known, ...requested])].sort((a, b) =>
    b.localeCompare(a, "en", { numeric: true }),
  );
}

/**
 * @param {URLSearchParams} params
 * @param {string[]} versions
 * @returns {[string, string] | null}
 */
export function chosenVersions(params, versions) {
  const newer = params.get("version") ?? versions[0];
  const older = params.get("with") ?? versions.find((item) => item !== newer);
  return newer !== undefined && older !== undefined ? [newer, older] : null;
}

/**
 * @param {URL} url
 * @param {string[]} versions
 * @param {[string, string]} pair
 * @param {(url: string) => void} choose
 */
export function versionPicker(url, versions, pair, choose) {
  const selects = pair.map((chosen, index) =>
    h(
      "select",
      {
        "aria-label": index ? "Old version" : "New version",
        onchange: () =>
          choose(withParams(url, { version: selects[0].value, with: selects[1].value })),
      },
      ...versions.map((version) =>
        h(
          "option",
          { value: version, selected: version === chosen },
          truncate(escapeName(version), 40),
        ),
      ),
    ),
  );
  return h("p", { class: "why-versions" }, "Version ", selects[0], " vs. ", selects[1]);
}

/**
 * @param {ComparisonSpec} spec
 * @param {AbortSignal} signal
 * @returns {Promise<VersionFigures[]>}
 */
export async function versionFigures({ params }, signal) {
  /** @type {(sum: string) => Promise<{labels: {value: Record<string, string | number>}[], value: number}[]>} */
  const queryMetric = async (sum) => {
    const query = new URLSearchParams({
      q: `${params.q} | ${sum}`,
      start: params.start,
      end: params.end,
    });
    return (await getJson(`/tempo/api/metrics/query?${query}`, signal)).series ?? [];
  };
  const [counts, durations] = await Promise.all([
    queryMetric(`count_over_time() by (${VERSION}, status)`),
    queryMetric(`quantile_over_time(duration, .5, .95) by (${VERSION})`),
  ]);
  /** @type {Map<string, VersionFigures>} */
  const byVersion = new Map();
  const of = (/** @type {string} */ version) => {
    const known = byVersion.get(version) ?? { version, spans: 0, errors: 0, p50: 0, p95: 0 };
    byVersion.set(version, known);
    return known;
  };
  for (const { labels, value } of counts) {
    const figures = of(String(labels[0].value.stringValue));
    figures.spans += value;
    if (labels[1].value.stringValue === "error") figures.errors += value;
  }
  for (const { labels, value } of durations) {
    of(String(labels[0].value.stringValue))[labels[1].value.doubleValue === 0.5 ? "p50" : "p95"] =
      value * 1e6;
  }
  return [...byVersion.values()];
}

/**
 * @param {[string, string]} pair
 * @param {VersionFigures[]} figures
 */
export function versionTable(pair, figures) {
  const heads = ["Version", "Spans", "Errors", "p50", "p95"].map((title, index) =>
    h("th", { scope: "col", class: index ? "n" : "" }, title),
  );
  const rows = pair.map((version) => {
    const known = figures.find((item) => item.version === version);
    const cells = known
      ? [
          number(known.spans),
          formatRatio(known.errors / known.spans),
          formatMicros(known.p50),
          formatMicros(known.p95),
        ]
      : ["0", "–", "–", "–"];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, untrustedText(version)),
      ...cells.map((cell) => h("td", { class: "n" }, cell)),
    );
  });
  return h(
    "div",
    { class: "scroll why-figures" },
    h(
      "table",
      { class: "data", "aria-label": "Versions" },
      h("thead", {}, h("tr", {}, ...heads)),
      h("tbody", {}, ...rows),
    ),
  );
}
