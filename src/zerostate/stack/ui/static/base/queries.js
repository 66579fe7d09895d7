// @ts-check
// Search URLs for drilling down from a metric to its traces. Pure.

/** @import { TimeRange } from "./timerange.js" */
import { buildUrl, rangeParams } from "./timerange.js";

/**
 * Quote a string as a TraceQL literal.
 *
 * @param {string} text
 */
export function quoted(text) {
  return JSON.stringify(text);
}

/**
 * Return the search URL for traces with a span that matches all `conditions`.
 *
 * @param {TimeRange} range
 * @param {...(string | false | null | undefined)} conditions TraceQL conditions; falsy entries are
 *   skipped.
 */
export function tracesWith(range, ...conditions) {
  return buildUrl("/search", { traceql: `{ ${conditions.filter(Boolean).join(" && ")} }`, ...rangeParams(range) });
}
