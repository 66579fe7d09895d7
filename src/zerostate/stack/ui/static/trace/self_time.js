// @ts-check
// The self time of a span, and the time that several spans cover. Pure.

/** @import { Span } from "./model.js" */

/**
 * @param {Span} span
 * @returns {number} The span's duration minus the time covered by its children, in nanoseconds.
 */
export function selfNs(span) {
  const endNs = span.offsetNs + span.durationNs;
  let atNs = span.offsetNs;
  let coveredNs = 0;
  // Children are ordered by start.
  for (const child of span.children) {
    const untilNs = Math.min(endNs, child.offsetNs + child.durationNs);
    const fromNs = Math.max(atNs, child.offsetNs);
    if (untilNs <= fromNs) continue;
    coveredNs += untilNs - fromNs;
    atNs = untilNs;
  }
  return span.durationNs - coveredNs;
}

/**
 * Return the periods in which at least one of the spans was running, in order.
 *
 * @param {Span[]} spans
 * @param {number} [maxGapNs] Periods that are at most this far apart are joined.
 */
export function periodsOf(spans, maxGapNs = 0) {
  /** @type {{startNs: number, endNs: number}[]} */
  const periods = [];
  for (const { offsetNs, durationNs } of spans.toSorted((a, b) => a.offsetNs - b.offsetNs)) {
    const [last, endNs] = [periods.at(-1), offsetNs + durationNs];
    if (last && offsetNs <= last.endNs + maxGapNs) last.endNs = Math.max(last.endNs, endNs);
    else periods.push({ startNs: offsetNs, endNs });
  }
  return periods;
}

/**
 * Return the time in which at least one of the spans was running. The gaps between them belong to their caller.
 *
 * @param {Span[]} spans
 */
export const busyNs = (spans) =>
  periodsOf(spans).reduce((sum, { startNs, endNs }) => sum + endNs - startNs, 0);
