// @ts-check
// TraceQL conditions and search URLs for the service views. Pure.

/** @import { Call } from "./api.js" */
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
export function conditionsOf({ service, operation, kind, environment }, receives = true) {
  const conditions = [ofService(service, environment)];
  if (operation !== undefined) conditions.push(`name = ${quoted(operation)}`);
  if (kind) conditions.push(`kind = ${kind}`);
  else if (operation === undefined && receives) conditions.push("(kind = server || kind = consumer)");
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
 * @param {Call} call
 * @param {boolean} [failed] Select only failed calls.
 */
export function callQuery({ client, server, connection }, failed = false) {
  const error = failed && "status = error";
  const name = quoted(server);
  if (connection === "database") {
    const keys = ["db.namespace", "db.name", "db.system.name", "db.system"].map((key) => `span.${key} = ${name}`);
    return spansWith(ofService(client), "kind = client", `(${keys.join(" || ")})`, error);
  }
  if (connection === "external") return spansWith(ofService(client), "kind = client", `span.peer.service = ${name}`, error);
  if (connection === "publish" || connection === "consume") {
    const [service, topic, kind] = connection === "publish" ? [client, name, "producer"] : [server, quoted(client), "consumer"];
    const keys = ["messaging.destination.name", "messaging.destination"].map((key) => `span.${key} = ${topic}`);
    return spansWith(ofService(service), `kind = ${kind}`, `(${keys.join(" || ")})`, error);
  }
  const [sends, receives] = connection === "messaging" ? ["producer", "consumer"] : ["client", "server"];
  return `${spansWith(ofService(client), `kind = ${sends}`)} > ${spansWith(ofService(server), `kind = ${receives}`, error)}`;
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
