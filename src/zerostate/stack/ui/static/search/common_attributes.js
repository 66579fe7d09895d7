// @ts-check
// "Common attributes" panel: compares matching spans with a baseline.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Condition } from "./conditions.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { part } from "../base/page.js";
import { partOf } from "../services/causes.js";
import { differences } from "../services/differences.js";
import { spansWith } from "../services/queries.js";
import { longestTime, onlyPart } from "../services/root_cause.js";
import { SERVICE, readConditions } from "./conditions.js";

/** Fields that define the baseline, so that failed payments are compared with other payments. */
const WORK = [SERVICE, "name", "kind"];

/** Relative cost of an unscoped comparison, which covers more spans and more attributes. */
const EFFORT_OF_ALL = 5;

/** Fields that depend on other spans and so cannot select individual spans. */
const OF_TRACES = /^(trace|root|childCount|nestedSet)/;

/**
 * @param {string} query
 * @returns {{among: string[], selection: string[]} | null} Conditions for the population and for
 *   the selection; null if the query cannot be split.
 */
export function comparedBy(query) {
  const conditions = readConditions(query) ?? [];
  const isWork = (/** @type {Condition} */ { field, operator }) => WORK.includes(field) && operator === "=";
  const texts = (/** @type {Condition[]} */ some) => some.map(({ field, operator, value }) => `${field} ${operator} ${value}`);
  const selection = conditions.filter((one) => !isWork(one));
  if (!selection.length || selection.some(({ field }) => OF_TRACES.test(field))) return null;
  return { among: texts(conditions.filter(isWork)), selection: texts(selection) };
}

/**
 * @param {Page} page
 * @param {Search} search
 * @param {number} newestMs Start time of the newest result. If the range has too many spans, only a
 *   window around it is compared.
 * @returns {HTMLElement | null} The comparison runs on first expansion, because it takes about a
 *   second.
 */
export function inCommon(page, { query, range }, newestMs) {
  const compared = comparedBy(query);
  if (!compared) return null;
  const { among, selection } = compared;
  const answer = async () => {
    const mostMs = await longestTime(page.signal, among.length ? 1 : EFFORT_OF_ALL);
    const times = partOf(range, mostMs, { startMs: newestMs, endMs: newestMs });
    const params = {
      q: spansWith(...among),
      selection: spansWith(...selection),
      start: (times.startMs / 1000).toFixed(3),
      end: (times.endMs / 1000).toFixed(3),
    };
    const found = await getJson(`/api/zs/compare?${new URLSearchParams(params)}`, page.signal);
    return { params, times, found };
  };
  const details = h("details", { class: "card in-common" }, h("summary", {}, "Common attributes"));
  details.addEventListener("toggle", () => {
    if (!details.open || details.childElementCount > 1) return;
    const drawn = part(page, answer(), ({ params, times, found }) => [
      differences(
        { titles: ["Matching", "Baseline"], sets: ["matching spans", "the baseline"], conditions: selection, times, params },
        found,
        among,
      ),
      times.endMs - times.startMs < range.endMs - range.startMs ? onlyPart(times) : "",
    ]);
    details.append(drawn);
  });
  return details;
}
