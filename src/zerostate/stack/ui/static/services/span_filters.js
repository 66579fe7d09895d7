// @ts-check
// TraceQL conditions and search URLs for the service views. Pure.

import { quoted } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";

/** Enum fields, whose values are not quoted. */
const ENUM_FIELDS = new Set(["status", "kind", "span:status", "span:kind"]);

/**
 * The spans that a view covers.
 *
 * @typedef {object} Scope
 * @property {string} service
 * @property {string} [operation]
 * @property {string} [kind] In lower case: "server".
 * @property {string} [environment]
 */

/**
 * @param {...(string | false | null | undefined)} conditions Falsy entries are skipped.
 * @returns {string} A span selector that matches all conditions.
 */
export function spansWith(...conditions) {
  const present = conditions.filter(Boolean);
  return present.length ? `{ ${present.join(" && ")} }` : "{ }";
}

/**
 * @param {string} field Scoped field name: "resource.cloud.region".
 * @param {string | number} value
 */
export function equals(field, value) {
  if (typeof value === "number") return `${field} = ${value}`;
  return `${field} = ${ENUM_FIELDS.has(field) || value === "true" || value === "false" ? value : quoted(value)}`;
}

/** @param {number} us */
export function duration(us) {
  return `${Math.round(us * 1000)}ns`;
}

/**
 * Narrow the query of a figure to the spans that reach one of its percentiles.
 *
 * @param {string} query
 * @param {number} percentileUs It is accurate to 1%.
 */
export function atLeast(query, percentileUs) {
  const condition = `duration >= ${Math.floor(percentileUs * 0.99)}us`;
  const [, own] = /^\{ (.*) \}$/s.exec(query) ?? [];
  const isOneFilter = own && !/[{}]/.test(own.replace(/"(?:[^"\\]|\\.)*"/gs, ""));
  return isOneFilter ? spansWith(own, condition) : `${query} | ${spansWith(condition)}`;
}

/**
 * Return the search URL for a query and an absolute time range. It lists spans, which is what
 * figures count: one trace may have many.
 *
 * @param {string} traceql
 * @param {{startMs: number, endMs: number}} range
 */
export function tracesUrl(traceql, { startMs, endMs }) {
  const [start, end] = [startMs, endMs].map((atMs) => new Date(Math.round(atMs)).toISOString());
  return buildUrl("/search", { traceql, start, end, show: "spans" });
}
