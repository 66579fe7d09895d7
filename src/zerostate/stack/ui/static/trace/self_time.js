// @ts-check
// Span self time. Pure.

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
