// @ts-check
// The time that several spans cover. Pure.

/** @import { Span } from "./model.js" */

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
