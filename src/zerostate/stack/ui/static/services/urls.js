// @ts-check
// Addresses of the pages about services. Pure.

/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Scope } from "./queries.js" */
import { rangeParams } from "../base/timerange.js";

/**
 * The page about a service, or about one of its operations.
 *
 * @param {Scope} scope
 * @param {TimeRange} range
 */
export function serviceUrl({ service, operation, kind }, range) {
  const query = new URLSearchParams({ name: service });
  // An operation may have an empty name.
  if (operation !== undefined) query.set("operation", operation);
  if (kind) query.set("kind", kind);
  for (const [name, value] of Object.entries(rangeParams(range))) query.set(name, value);
  return `/service?${query}`;
}

/**
 * @param {URL} url
 * @param {Record<string, string | number>} params What to change; empty ones go.
 * @returns {string} The same place with other parameters.
 */
export function withParams(url, params) {
  const query = new URLSearchParams(url.searchParams);
  for (const [name, value] of Object.entries(params)) {
    if (value === "") query.delete(name);
    else query.set(name, String(value));
  }
  return query.size ? `${url.pathname}?${query}` : url.pathname;
}
