// @ts-check
// Side-by-side comparison of two service versions.

/** @import { Question, Times } from "./causes.js" */
import { getJson } from "../base/api.js";
import { h, outside } from "../base/dom.js";
import { cut, number, visible } from "../base/format.js";
import { share, time } from "./figures.js";
import { withParams } from "./urls.js";
import { spansWith } from "./queries.js";

const VERSION = "resource.service.version";

/** @typedef {{version: string, spans: number, errors: number, p50: number, p95: number}} VersionFigures */

/**
 * @param {URLSearchParams} params
 * @param {string[]} conditions
 * @param {Times} range
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} In descending natural order.
 */
export async function versionsOf(params, conditions, range, signal) {
  const query = new URLSearchParams({
    q: spansWith(...conditions),
    start: String(Math.floor(range.startMs / 1000)),
    end: String(Math.ceil(range.endMs / 1000)),
  });
  const { tagValues } = await getJson(`/tempo/api/v2/search/tag/resource.service.version/values?${query}`, signal);
  const known = (tagValues ?? []).map((/** @type {{value: unknown}} */ one) => String(one.value));
  const asked = ["version", "with"].map((name) => params.get(name)).filter((one) => one !== null);
  return [...new Set([...known, ...asked])].sort((a, b) => b.localeCompare(a, "en", { numeric: true }));
}

/**
 * @param {URLSearchParams} params
 * @param {string[]} versions
 * @returns {[string, string] | null}
 */
export function chosenVersions(params, versions) {
  const newer = params.get("version") ?? versions[0];
  const older = params.get("with") ?? versions.find((one) => one !== newer);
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
      { "aria-label": index ? "Old version" : "New version", onchange: () => choose(withParams(url, { version: selects[0].value, with: selects[1].value })) },
      ...versions.map((version) => h("option", { value: version, selected: version === chosen }, cut(visible(version), 40))),
    ),
  );
  return h("p", { class: "why-versions" }, "Version ", selects[0], " vs. ", selects[1]);
}

/**
 * @param {Question} question
 * @param {AbortSignal} signal
 * @returns {Promise<VersionFigures[]>}
 */
export async function versionFigures({ params }, signal) {
  /** @type {(sum: string) => Promise<{labels: {value: Record<string, string | number>}[], value: number}[]>} */
  const ask = async (sum) => {
    const query = new URLSearchParams({ q: `${params.q} | ${sum}`, start: params.start, end: params.end });
    return (await getJson(`/tempo/api/metrics/query?${query}`, signal)).series ?? [];
  };
  const [counts, durations] = await Promise.all([
    ask(`count_over_time() by (${VERSION}, status)`),
    ask(`quantile_over_time(duration, .5, .95) by (${VERSION})`),
  ]);
  /** @type {Map<string, VersionFigures>} */
  const found = new Map();
  const of = (/** @type {string} */ version) => {
    const known = found.get(version) ?? { version, spans: 0, errors: 0, p50: 0, p95: 0 };
    found.set(version, known);
    return known;
  };
  for (const { labels, value } of counts) {
    const figures = of(String(labels[0].value.stringValue));
    figures.spans += value;
    if (labels[1].value.stringValue === "error") figures.errors += value;
  }
  for (const { labels, value } of durations) {
    of(String(labels[0].value.stringValue))[labels[1].value.doubleValue === 0.5 ? "p50" : "p95"] = value * 1e6;
  }
  return [...found.values()];
}

/**
 * @param {[string, string]} pair
 * @param {VersionFigures[]} figures
 */
export function versionTable(pair, figures) {
  const heads = ["Version", "Spans", "Errors", "p50", "p95"].map((title, index) => h("th", { scope: "col", class: index ? "n" : "" }, title));
  const rows = pair.map((version) => {
    const known = figures.find((one) => one.version === version);
    const cells = known ? [number(known.spans), share(known.errors / known.spans), time(known.p50), time(known.p95)] : ["0", "–", "–", "–"];
    return h("tr", {}, h("th", { scope: "row" }, outside(version)), ...cells.map((cell) => h("td", { class: "n" }, cell)));
  });
  return h(
    "div",
    { class: "scroll why-figures" },
    h("table", { class: "data", "aria-label": "Versions" }, h("thead", {}, h("tr", {}, ...heads)), h("tbody", {}, ...rows)),
  );
}
