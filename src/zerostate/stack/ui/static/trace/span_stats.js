// @ts-check
// Aggregate statistics for groups of spans. Pure.

/** @import { Span } from "./model.js" */

/**
 * @typedef {object} SpanStats
 * @property {string} key
 * @property {Span} longest
 * @property {number} spanCount
 * @property {number} errorCount
 * @property {number} selfNs
 * @property {number} totalNs
 * @property {number} minNs
 * @property {number} medianNs
 * @property {number} maxNs
 */

/**
 * @param {Span[]} spans
 * @param {(span: Span) => string} keyOf
 * @returns {SpanStats[]}
 */
export function spanStats(spans, keyOf) {
  /** @type {Map<string, Span[]>} */
  const groups = new Map();
  for (const span of spans) {
    const key = keyOf(span);
    const group = groups.get(key);
    if (group) group.push(span);
    else groups.set(key, [span]);
  }
  return [...groups].map(([key, group]) => {
    const ordered = group.map((span) => span.durationNs).sort((a, b) => a - b);
    const middle = ordered.length >> 1;
    return {
      key,
      longest: group.reduce((a, b) => (b.durationNs > a.durationNs ? b : a)),
      spanCount: group.length,
      errorCount: group.filter((span) => span.status === "ERROR").length,
      selfNs: group.reduce((sum, span) => sum + span.selfNs, 0),
      totalNs: ordered.reduce((sum, ns) => sum + ns, 0),
      minNs: ordered[0],
      medianNs: ordered.length % 2 ? ordered[middle] : (ordered[middle - 1] + ordered[middle]) / 2,
      maxNs: /** @type {number} */ (ordered.at(-1)),
    };
  });
}

/** Sortable columns. */
export const COLUMNS = /** @type {const} */ ([
  ["selfNs", "Self time"],
  ["spanCount", "Spans"],
  ["errorCount", "Errors"],
  ["minNs", "Min"],
  ["medianNs", "Median"],
  ["maxNs", "Max"],
  ["totalNs", "Total"],
]);

/** @typedef {typeof COLUMNS[number][0] | "key"} Column */

/**
 * @param {SpanStats[]} stats
 * @param {Column} column
 * @param {boolean} isAscending
 */
export function sorted(stats, column, isAscending) {
  const sign = isAscending ? 1 : -1;
  return [...stats].sort((a, b) => {
    const order = a[column] < b[column] ? -1 : a[column] > b[column] ? 1 : 0;
    return order * sign || (a.key < b.key ? -1 : 1);
  });
}
