// @ts-check
// Selection and baseline definitions for attribute comparisons. Pure.

/** @import { History } from "./data.js" */
/** @import { Region } from "./heat.js" */
import { share, time } from "./figures.js";
import { readRegion } from "./heat.js";
import { duration, equals, spansWith } from "./queries.js";

/** @typedef {{startMs: number, endMs: number}} Times */

/**
 * A comparison between two sets of spans.
 *
 * @typedef {object} Question
 * @property {[string, string]} titles Column headings for the selection and the baseline.
 * @property {[string, string]} sets Names of the two sets for use in a sentence.
 * @property {string[]} conditions Conditions that define the selection within the view's scope.
 * @property {Times} times Time range of the selection.
 * @property {Record<string, string>} params For `/api/zs/compare`.
 */

/**
 * @typedef {"region" | "slow" | "errors" | "day" | "versions"} Choice
 */

const DAY_MS = 86_400_000;

/** From this error ratio up, the default comparison is errors instead of slow spans. */
const WORTH_A_LOOK = 0.01;

/**
 * @param {URLSearchParams} params URL parameters of the view.
 * @param {History} history
 * @returns {Choice}
 */
export function choiceOf(params, { errorRatio }) {
  const wanted = params.get("compare");
  if (wanted === "slow" || wanted === "errors" || wanted === "day" || wanted === "versions") return wanted;
  if (readRegion(params)) return "region";
  return errorRatio >= WORTH_A_LOOK ? "errors" : "slow";
}

/**
 * Return the child operation with the largest p95 - p50 among those whose p95 is at least twice
 * their p50.
 *
 * @template {{kind: string, p50: number, p95: number}} Step
 * @param {Step[]} operations
 * @returns {Step | undefined}
 */
export function mostVarying(operations) {
  const steps = operations.filter(({ kind, p50, p95 }) => kind !== "server" && kind !== "consumer" && p95 >= 2 * p50);
  return steps.sort((a, b) => b.p95 - b.p50 - (a.p95 - a.p50))[0];
}

/**
 * Narrow a time range to a window short enough to scan every span.
 *
 * @param {Times} range
 * @param {number} mostMs
 * @param {Times} [about] A range that the window must contain; defaults to the end of `range`.
 * @returns {Times}
 */
export function partOf(range, mostMs, about = { startMs: range.endMs, endMs: range.endMs }) {
  if (range.endMs - range.startMs <= mostMs) return range;
  const endMs = Math.min(range.endMs, Math.max(about.endMs, (about.startMs + about.endMs + mostMs) / 2));
  return { startMs: Math.max(range.startMs, Math.min(about.startMs, endMs - mostMs)), endMs };
}

/**
 * @param {Choice} choice
 * @param {object} given
 * @param {string[]} given.scope Conditions that select the view's spans.
 * @param {Times} given.range
 * @param {number} given.mostMs Longest window that can be scanned.
 * @param {History} given.history
 * @param {Region | null} given.region
 * @param {[string, string] | null} given.versions The new and the old version.
 * @returns {Question | null} null if a required region or version pair is missing.
 */
export function questionOf(choice, { scope, range, mostMs, history, region, versions }) {
  const q = spansWith(...scope);
  const times = partOf(range, mostMs);
  const among = { q, start: seconds(times.startMs), end: seconds(times.endMs) };
  if (choice === "region") {
    if (!region) return null;
    const near = partOf(range, mostMs, region);
    const conditions = [`duration >= ${duration(region.leastUs)}`, `duration < ${duration(region.mostUs)}`];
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
      sets: [`slow spans (≥ ${time(history.p95)})`, "the baseline"],
      conditions,
      times,
      params: { ...among, selection: spansWith(...conditions) },
    };
  }
  if (choice === "errors") {
    return {
      titles: ["Errors", "Baseline"],
      sets: ["error spans", "the baseline"],
      conditions: ["status = error"],
      times,
      params: { ...among, selection: "{ status = error }" },
    };
  }
  if (choice === "day") {
    const latest = partOf(range, Math.min(mostMs / 2, DAY_MS));
    const [start, end] = [seconds(latest.startMs), seconds(latest.endMs)];
    return {
      titles: ["Current", "Previous day"],
      sets: ["current spans", "the previous day's"],
      conditions: [],
      times: latest,
      params: { q, start, end, baselineStart: seconds(latest.startMs - DAY_MS), baselineEnd: seconds(latest.endMs - DAY_MS) },
    };
  }
  if (!versions) return null;
  const [newer, older] = versions.map((version) => equals("resource.service.version", version));
  return {
    titles: [versions[0], versions[1]],
    sets: [`spans in version ${versions[0]}`, `spans in ${versions[1]}`],
    conditions: [newer],
    times,
    params: { ...among, q: spansWith(...scope, `(${newer} || ${older})`), selection: spansWith(newer) },
  };
}

/** @param {number} atMs */
function seconds(atMs) {
  return (atMs / 1000).toFixed(3);
}

/**
 * @typedef {{spans: number, share: number}} Share
 * @typedef {{value: string | number, selection: Share, baseline: Share}} ValueShares
 * @typedef {{attribute: string, score: number, restatesSelection: boolean, values: ValueShares[]}} Difference
 * @typedef {{calls: number, callsPerSecond: number, errorRatio: number, p95: number}} Then
 * @typedef {{service: string, operation: string, kind: string, selection: Then | null, baseline: Then | null}} Change
 * @typedef {object} Comparison
 * @property {{spans: number}} selection
 * @property {{spans: number}} baseline
 * @property {Difference[]} attributes
 * @property {Change[]} [operations] Present only when two time ranges are compared.
 */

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
 * @param {ValueShares} found
 * @param {Question} question
 * @returns {[string, string]}
 */
export function headline({ selection, baseline }, { sets }) {
  return [`${share(selection.share)} of ${sets[0]} have `, `, compared with ${share(baseline.share)} of ${sets[1]}.`];
}
