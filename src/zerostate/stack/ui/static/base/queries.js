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
 * Build the condition for the spans of a service.
 *
 * @param {string} service As the metrics API names it: `namespace/name` where names collide.
 * @param {string} [environment]
 */
export function ofService(service, environment) {
  const named = (/** @type {string} */ name) => `resource.service.name = ${quoted(name)}`;
  const inNamespace = (/** @type {string} */ name) =>
    name
      ? `resource.service.namespace = ${quoted(name)}`
      : '(resource.service.namespace = "" || resource.service.namespace = nil)';
  // Either part may itself contain slashes.
  const qualified = [...service.matchAll(/\//g)].map(
    ({ index = 0 }) =>
      `${inNamespace(service.slice(0, index))} && ${named(service.slice(index + 1))}`,
  );
  const condition = qualified.length
    ? `(${[...qualified, named(service)].join(" || ")})`
    : named(service);
  return environment ? `${condition} && ${ofEnvironment(environment)}` : condition;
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
