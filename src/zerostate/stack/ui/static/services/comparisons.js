// @ts-check
// Selection and baseline definitions for attribute comparisons. Pure.

/** @import { ValueShares } from "../../responses.js" */
/** @import { History } from "./api.js" */
/** @import { Region } from "./heat.js" */
import { formatMicros, formatRatio } from "./format.js";
import { readRegion } from "./heat.js";
import { duration, equals, spansWith } from "./span_filters.js";

/** @typedef {{startMs: number, endMs: number}} Interval */

/**
 * A comparison between two sets of spans.
 *
 * @typedef {object} ComparisonSpec
 * @property {[string, string]} titles Column headings for the selection and the baseline.
 * @property {[string, string]} sets Names of the two sets for use in a sentence.
 * @property {string[]} conditions Conditions that define the selection within the view's scope.
 * @property {Interval} times Time range of the selection.
 * @property {Record<string, string>} params For `/api/zs/compare`.
 */

/**
 * @typedef {"region" | "slow" | "errors" | "day" | "versions"} Choice
 */

const DAY_MS = 86_400_000;

/** From this error ratio up, the default comparison is errors instead of slow spans. */
const ERROR_RATIO_THRESHOLD = 0.01;

/**
 * @param {URLSearchParams} params URL parameters of the view.
 * @param {History} history
 * @returns {Choice}
 */
export function choiceOf(params, { errorRatio }) {
  const requested = params.get("compare");
  if (
    requested === "slow" ||
    requested === "errors" ||
    requested === "day" ||
    requested === "versions"
  )
    return requested;
  if (readRegion(params)) return "region";
  return errorRatio >= ERROR_RATIO_THRESHOLD ? "errors" : "slow";
}

/**
 * Narrow a time range to a window short enough to scan every span.
 *
 * @param {Interval} range
 * @param {number} maxWindowMs
 * @param {Interval} [about] A range that the window must contain; defaults to the end of `range`.
 * @returns {Interval}
 */
export function scanWindow(
  range,
  maxWindowMs,
  about = { startMs: range.endMs, endMs: range.endMs },
) {
  if (range.endMs - range.startMs <= maxWindowMs) return range;
  const endMs = Math.min(
    range.endMs,
    Math.max(about.endMs, (about.startMs + about.endMs + maxWindowMs) / 2),
  );
  return { startMs: Math.max(range.startMs, Math.min(about.startMs, endMs - maxWindowMs)), endMs };
}

/**
 * @param {Choice} choice
 * @param {object} options
 * @param {string[]} options.scope Conditions that select the view's spans.
 * @param {Interval} options.range
 * @param {number} options.maxWindowMs Longest window that can be scanned.
 * @param {History} options.history
 * @param {Region | null} options.region
 * @param {[string, string] | null} options.versions The new and the old version.
 * @returns {ComparisonSpec | null} null if a required region or version pair is missing.
 */
export function comparisonSpec(choice, { scope, range, maxWindowMs, history, region, versions }) {
  const q = spansWith(...scope);
  const times = scanWindow(range, maxWindowMs);
  const among = { q, start: seconds(times.startMs), end: seconds(times.endMs) };
  if (choice === "region") {
    if (!region) return null;
    const near = scanWindow(range, maxWindowMs, region);
    const conditions = [
      `duration >= ${duration(region.minUs)}`,
      `duration < ${duration(region.maxUs)}`,
    ];
    return {
      titles: ["Selection", "Baseline"],
      sets: ["selected spans", "the baseline"],
      conditions,
      times: region,
      params: {
        q,
        selection: spansWith(...conditions),
        start: seconds(near.startMs),
        end: seconds(near.endMs),
        selectionStart: seconds(region.startMs),
        selectionEnd: seconds(region.endMs),
      },
    };
  }
  if (choice === "slow") {
    // Percentiles are accurate to 1%.
    const conditions = [`duration >= ${duration(history.p95 * 0.99)}`];
    return {
      titles: ["Slow", "Baseline"],
      sets: [`slow spans (≥ ${formatMicros(history.p95)})`, "the baseline"],
      conditions,
      times,
      params: { ...among, selection: spansWith(...conditions) },
    };
  }
  if (choice === "errors") {
    if (!history.failedCondition) return null;
    return {
      titles: ["Errors", "Baseline"],
      sets: ["error spans", "the baseline"],
      conditions: [history.failedCondition],
      times,
      params: { ...among, selection: spansWith(history.failedCondition) },
    };
  }
  if (choice === "day") {
    const latest = scanWindow(range, Math.min(maxWindowMs / 2, DAY_MS));
    const [start, end] = [seconds(latest.startMs), seconds(latest.endMs)];
    return {
      titles: ["Current", "Previous day"],
      sets: ["current spans", "the previous day's"],
      conditions: [],
      times: latest,
      params: {
        q,
        start,
        end,
        baselineStart: seconds(latest.startMs - DAY_MS),
        baselineEnd: seconds(latest.endMs - DAY_MS),
      },
    };
  }
  if (!versions) return null;
  const [newer, older] = versions.map((version) => equals("resource.service.version", version));
  return {
    titles: [versions[0], versions[1]],
    sets: [`spans in version ${versions[0]}`, `spans in ${versions[1]}`],
    conditions: [newer],
    times,
    params: {
      ...among,
      q: spansWith(...scope, `(${newer} || ${older})`),
      selection: spansWith(newer),
    },
  };
}

/** @param {number} atMs */
function seconds(atMs) {
  return (atMs / 1000).toFixed(3);
}

/**
 * Strip the scope prefix from an attribute name.
 *
 * @param {string} attribute "resource.cloud.region"
 */
export function plainName(attribute) {
  return attribute.replace(/^(span|resource)\./, "");
}

/**
 * Return the parts of the headline before and after the top attribute and value.
 *
 * @param {ValueShares} shares
 * @param {ComparisonSpec} spec
 * @returns {[string, string]}
 */
export function headline({ selection, baseline }, { sets }) {
  return [
    `${formatRatio(selection.share)} of ${sets[0]} have `,
    `, compared with ${formatRatio(baseline.share)} of ${sets[1]}.`,
  ];
}
