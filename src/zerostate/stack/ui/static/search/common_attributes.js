// @ts-check
// "Common attributes" panel: compares matching spans with a baseline.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Condition } from "./conditions.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { asyncSection } from "../base/page.js";
import { scanWindow } from "../services/comparisons.js";
import { differences } from "../services/differences.js";
import { spansWith } from "../services/span_filters.js";
import { COMPARISON_COST, maxScanWindow, truncationHint } from "../services/root_cause.js";
import { GROUP, SERVICE, readConditions, writeCondition } from "./conditions.js";

/** Fields that define the baseline, so that failed payments are compared with other payments. */
const SCOPE_FIELDS = [SERVICE, "name", "kind", "work:kind", "work:name"];

/** The alternatives for an environment, a qualified service or the kinds of work in a figure's link. */
const SCOPE_GROUP = /^\((resource\.(deployment\.environment|service\.name)|work:kind)\b/;

/** Fields that depend on other spans and so cannot select individual spans. */
const TRACE_LEVEL_FIELDS = /^(trace|root|childCount|nestedSet)/;

/**
 * @param {string} query
 * @returns {{among: string[], selection: string[]} | null} Conditions for the population and for
 *   the selection; null if the query cannot be split.
 */
export function splitComparison(query) {
  const conditions = readConditions(query) ?? [];
  const isScope = (/** @type {Condition} */ { field, operator, value }) =>
    (SCOPE_FIELDS.includes(field) && operator === "=") ||
    (operator === GROUP && SCOPE_GROUP.test(value));
  const selection = conditions.filter((condition) => !isScope(condition));
  const isUnfit = (/** @type {Condition} */ { field, operator }) =>
    operator === GROUP || TRACE_LEVEL_FIELDS.test(field);
  if (!selection.length || selection.some(isUnfit)) return null;
  return {
    among: conditions.filter(isScope).map(writeCondition),
    selection: selection.map(writeCondition),
  };
}

/**
 * @param {Page} page
 * @param {Search} search
 * @param {number} newestMs Start time of the newest result. If the range has too many spans, only a
 *   window around it is compared.
 * @returns {HTMLElement | null} The comparison runs on first expansion, because it takes about a
 *   second.
 */
export function commonAttributes(page, { query, range }, newestMs) {
  const compared = splitComparison(query);
  if (!compared) return null;
  const { among, selection } = compared;
  const fetchComparison = async () => {
    const maxWindowMs = await maxScanWindow(page.signal, COMPARISON_COST);
    const times = scanWindow(range, maxWindowMs, { startMs: newestMs, endMs: newestMs });
    const params = {
      q: spansWith(...among),
      selection: spansWith(...selection),
      start: (times.startMs / 1000).toFixed(3),
      end: (times.endMs / 1000).toFixed(3),
    };
    const result = await getJson(`/api/zs/compare?${new URLSearchParams(params)}`, page.signal);
    return { params, times, result };
  };
  const details = h("details", { class: "card in-common" }, h("summary", {}, "Common attributes"));
  details.addEventListener("toggle", () => {
    if (!details.open || details.childElementCount > 1) return;
    const drawn = asyncSection(page, fetchComparison(), ({ params, times, result }) => [
      differences(
        {
          titles: ["Matching", "Baseline"],
          sets: ["matching spans", "the baseline"],
          conditions: selection,
          times,
          params,
        },
        result,
        among,
      ),
      times.endMs - times.startMs < range.endMs - range.startMs ? truncationHint(times) : "",
    ]);
    details.append(drawn);
  });
  return details;
}
