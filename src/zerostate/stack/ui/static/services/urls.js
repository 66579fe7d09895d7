// @ts-check
// URLs of the service views. Pure.

/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Scope } from "./span_filters.js" */
import { routePath } from "../base/prefix.js";
import { rangeParams, readRange } from "../base/timerange.js";

/**
 * Read the time range and the environment filter.
 *
 * @param {URLSearchParams} params
 * @returns {TimeRange}
 */
export function readView(params) {
  return { ...readRange(params, Date.now()), environment: params.get("environment") || undefined };
}

/**
 * @param {TimeRange} range
 * @returns {Record<string, string>} URL parameters for `readView`.
 */
export function viewParams(range) {
  return range.environment
    ? { ...rangeParams(range), environment: range.environment }
    : rangeParams(range);
}

/**
 * Return the URL of a service or operation.
 *
 * @param {Scope} scope
 * @param {TimeRange} range
 */
export function serviceUrl({ service, operation, kind }, range) {
  const query = new URLSearchParams({ name: service });
  // An operation may have an empty name.
  if (operation !== undefined) query.set("operation", operation);
  if (kind) query.set("kind", kind);
  for (const [name, value] of Object.entries(viewParams(range))) query.set(name, value);
  return `/service?${query}`;
}

/**
 * @param {URL} url
 * @param {Record<string, string | number>} params Parameters to set; an empty value removes one.
 * @returns {string} The path without the prefix, and the updated query string.
 */
export function withParams(url, params) {
  const query = new URLSearchParams(url.searchParams);
  for (const [name, value] of Object.entries(params)) {
    if (value === "") query.delete(name);
    else query.set(name, String(value));
  }
  return query.size ? `${routePath(url)}?${query}` : routePath(url);
}
