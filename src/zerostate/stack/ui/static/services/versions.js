// @ts-check
// Side-by-side comparison of two service versions.

/** @import { VersionRow } from "../../responses.js" */
/** @import { History } from "./api.js" */
/** @import { Interval } from "./comparisons.js" */
import { getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { escapeName, number, truncate } from "../base/format.js";
import { figureLink, inexactNote, percentileLink } from "./figure_links.js";
import { formatRatio } from "./format.js";
import { withParams } from "./urls.js";
import { spansWith } from "./span_filters.js";

/**
 * Search the versions of spans that are no requests, and so have no figures by version.
 *
 * @param {History} history
 * @param {Interval} range
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
async function spanVersions({ condition }, range, signal) {
  const query = new URLSearchParams({
    q: spansWith(condition),
    start: String(Math.floor(range.startMs / 1000)),
    end: String(Math.ceil(range.endMs / 1000)),
  });
  const { tagValues } = await getJson(
    `/tempo/api/v2/search/tag/resource.service.version/values?${query}`,
    signal,
  );
  return (tagValues ?? []).map((/** @type {{value: unknown}} */ item) => String(item.value));
}

/**
 * @param {URLSearchParams} params
 * @param {History} history
 * @param {Interval} range
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} In descending natural order.
 */
export async function versionsOf(params, history, range, signal) {
  const known =
    history.versions?.map(({ version }) => version) ?? (await spanVersions(history, range, signal));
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
 * @param {[string, string]} pair
 * @param {VersionRow[]} figures
 * @param {Interval} range
 */
export function versionTable(pair, figures, range) {
  const heads = ["Version", "Requests", "Errors", "p50", "p95"].map((title, index) =>
    h("th", { scope: "col", class: index ? "n" : "" }, title),
  );
  const rows = pair.map((version) => {
    const known = figures.find((item) => item.version === version);
    const cells = known
      ? [
          figureLink(`${known.estimated ? "~" : ""}${number(known.calls)}`, known, "all", range),
          figureLink(formatRatio(known.errorRatio), known, "failed", range),
          percentileLink(known, "p50", range),
          percentileLink(known, "p95", range),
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
    ...inexactNote(figures.filter(({ version }) => pair.includes(version))),
  );
}
