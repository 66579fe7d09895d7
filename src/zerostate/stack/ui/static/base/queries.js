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
 * Build the condition for the spans of an environment; empty for all environments.
 *
 * @param {string} [environment]
 */
export function ofEnvironment(environment) {
  if (!environment) return "";
  return `(resource.deployment.environment.name = ${quoted(environment)} || resource.deployment.environment = ${quoted(environment)})`;
}

/** @param {...(string | false | null | undefined)} conditions Falsy entries are skipped. */
export function spanFilter(...conditions) {
  return `{ ${conditions.filter(Boolean).join(" && ")} }`;
}

/**
 * Return the search URL for traces with a span that matches all `conditions`.
 *
 * @param {TimeRange} range
 * @param {...(string | false | null | undefined)} conditions TraceQL conditions; falsy entries are
 *   skipped.
 */
export function tracesWith(range, ...conditions) {
  return buildUrl("/search", { traceql: spanFilter(...conditions), ...rangeParams(range) });
}
