// @ts-check
// Root cause panel: finds the attributes that distinguish a selection from its baseline.

/** @import { ComparedCause, Comparison } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Choice, Interval } from "./comparisons.js" */
/** @import { History } from "./api.js" */
import { getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { asyncSection } from "../base/page.js";
import { choiceOf, comparisonSpec } from "./comparisons.js";
import { differences } from "./differences.js";
import { formatTimestamp } from "./format.js";
import { readRegion } from "./heat.js";
import { withParams } from "./urls.js";
import { chosenVersions, versionPicker, versionTable, versionsOf } from "./versions.js";

/** Number of spans that can be scanned in about a second. */
const MAX_SCANNED_SPANS = 1_500_000;

/** Relative cost of a comparison, which counts all spans but reads only a sample. */
export const COMPARISON_COST = 0.05;

/** @type {[Choice, string][]} */
const CHOICES = [
  ["slow", "Slow vs. normal"],
  ["errors", "Errors vs. successes"],
  ["day", "Day over day"],
  ["versions", "By version"],
];

/**
 * Estimate the longest time window in which every span can be scanned.
 *
 * @param {AbortSignal} signal
 * @param {number} [cost] Cost per span relative to a plain scan.
 * @returns {Promise<number>} In ms.
 */
export async function maxScanWindow(signal, cost = 1) {
  const most = MAX_SCANNED_SPANS / cost;
  const { store } = await getJson("/api/zs/ledger", signal);
  const keptMs = Date.now() - (store?.oldestNs ?? 0) / 1e6;
  return store?.spans > most ? Math.max(60_000, (keptMs * most) / store.spans) : Infinity;
}

/** @param {Interval} times The part of the range that was compared. */
export function truncationHint({ startMs, endMs }) {
  return h(
    "p",
    { class: "service-hint" },
    `Comparison limited to ${formatTimestamp(startMs)} – ${formatTimestamp(endMs)}: the full range contains too many spans.`,
  );
}

/** @param {ComparedCause} cause */
function causeHint({ name, evidence, example }) {
  const link = h(
    "a",
    { href: `/trace/${example.traceId}?span=${example.spanId}`, "data-nav": true },
    "Example trace",
  );
  return h(
    "p",
    {},
    "The selected requests differ most in ",
    h("strong", {}, untrustedText(name)),
    ": ",
    untrustedText(evidence),
    ". ",
    link,
  );
}

/**
 * @param {Page} page
 * @param {object} options
 * @param {TimeRange} options.range
 * @param {History} options.history
 * @param {(url: string) => void} options.choose Switches to another comparison.
 * @returns {HTMLElement}
 */
export function comparison(page, { range, history, choose }) {
  const url = new URL(location.href);
  const region = readRegion(url.searchParams);
  const choice = choiceOf(url.searchParams, history);
  const conditions = [history.condition ?? ""];
  const tabs = [
    ...(region ? [/** @type {[Choice, string]} */ (["region", "Selection vs. baseline"])] : []),
    ...CHOICES,
  ].map(([key, title]) => {
    const href = withParams(url, { compare: key === "region" ? "" : key, version: "", with: "" });
    const onclick = (/** @type {Event} */ event) => {
      const { ctrlKey, metaKey, shiftKey } = /** @type {MouseEvent} */ (event);
      if (ctrlKey || metaKey || shiftKey) return;
      event.preventDefault();
      choose(href);
    };
    return h("a", { href, onclick, "aria-current": key === choice ? "true" : null }, title);
  });
  const load = async () => {
    const maxWindowMs = await maxScanWindow(page.signal, COMPARISON_COST);
    const versions =
      choice === "versions" ? await versionsOf(url.searchParams, history, range, page.signal) : [];
    const pair = chosenVersions(url.searchParams, versions);
    const spec = comparisonSpec(choice, {
      scope: conditions,
      range,
      maxWindowMs,
      history,
      region,
      versions: pair,
    });
    const result =
      spec && (await getJson(`/api/zs/compare?${new URLSearchParams(spec.params)}`, page.signal));
    const cause = choice === "slow" || choice === "region" ? result?.causes?.[0] : undefined;
    return {
      cause,
      versions,
      pair,
      spec,
      result: /** @type {Comparison | null} */ (result),
      isTruncated: maxWindowMs < range.endMs - range.startMs,
    };
  };
  return h(
    "div",
    { class: "why" },
    h("nav", { class: "tabs", "aria-label": "Comparison" }, ...tabs),
    asyncSection(page, load(), ({ cause, versions, pair, spec, result, isTruncated }) => [
      pair ? versionPicker(url, versions, pair, choose) : "",
      pair && history.versions ? versionTable(pair, history.versions, range) : "",
      cause && !result?.summary ? causeHint(cause) : "",
      spec && result
        ? differences(spec, result, conditions)
        : h(
            "p",
            { class: "service-hint" },
            "Fewer than two versions in this time range. Versions come from the service.version resource attribute.",
          ),
      isTruncated && spec ? truncationHint(spec.times) : "",
    ]),
  );
}
