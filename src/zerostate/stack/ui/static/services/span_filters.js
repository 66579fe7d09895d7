// @ts-check
// TraceQL conditions and search URLs for the service views. Pure.

/** @import { Edge } from "../../responses.js" */
import { ofService, quoted } from "../base/queries.js";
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
 * @property {string[]} [rootOperations] The operations that measure a service without incoming calls.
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
 * @param {Scope} scope
 * @param {boolean} [receives] Whether the service has server or consumer spans. If so, only those
 *   are selected unless an operation is given.
 * @returns {string[]} Conditions, for `spansWith`.
 */
export function conditionsOf(
  { service, operation, kind, environment, rootOperations },
  receives = true,
) {
  const conditions = [ofService(service, environment)];
  if (operation !== undefined) conditions.push(`name = ${quoted(operation)}`);
  if (kind) conditions.push(`kind = ${kind}`);
  else if (operation === undefined && receives)
    conditions.push("(kind = server || kind = consumer)");
  else if (operation === undefined && rootOperations)
    conditions.push(anyOf(rootOperations.map((name) => `name = ${quoted(name)}`)));
  return conditions;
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
 * Build the query for calls between two services.
 *
 * @param {Edge} call
 * @param {boolean} [failed] Select only failed calls.
 * @param {string} [environment]
 */
export function callQuery({ client, server, connection, condition }, failed = false, environment) {
  const error = failed && "status = error";
  const toPeers = spansWith(ofService(client, environment), "kind = client", condition, error);
  if (connection === "database" || connection === "external") return toPeers;
  if (connection === "publish")
    return spansWith(ofService(client, environment), "kind = producer", condition, error);
  if (connection === "consume")
    return spansWith(ofService(server, environment), "kind = consumer", condition, error);
  // Only within one service, or to tell requests from messages, do the span kinds matter.
  const isMessage = connection === "messaging";
  const [from, to] = [[ofService(client, environment)], [ofService(server)]];
  if (client === server) {
    from.push(isMessage ? "kind = producer" : "kind = client");
    to.push("(kind = server || kind = consumer)");
  } else if (!isMessage) from.push("kind != producer");
  const queries = [`${spansWith(...from)} > ${spansWith(...to, error)}`];
  if (failed)
    queries.push(
      `${spansWith(ofService(client, environment), isMessage ? "kind = producer" : "kind = client", error)} > ${spansWith(...to)}`,
    );
  if (condition) queries.push(toPeers);
  return queries.length > 1 ? queries.map((query) => `(${query})`).join(" || ") : queries[0];
}

/** @param {string[]} conditions */
function anyOf(conditions) {
  return conditions.length > 1 ? `(${conditions.join(" || ")})` : conditions[0];
}

/**
 * Return the search URL for a query and an absolute time range.
 *
 * @param {string} traceql
 * @param {{startMs: number, endMs: number}} range
 */
export function tracesUrl(traceql, { startMs, endMs }) {
  const [start, end] = [startMs, endMs].map((atMs) => new Date(Math.round(atMs)).toISOString());
  return buildUrl("/search", { traceql, start, end });
}
