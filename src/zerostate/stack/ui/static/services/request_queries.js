// @ts-check
// TraceQL queries for the requests behind a figure, composed of the conditions that the stack defines.

/** @import { Edge, RequestConditions } from "../../responses.js" */
/** @import { Scope } from "./span_filters.js" */
import { getJson } from "../base/api.js";
import { ofService, quoted } from "../base/queries.js";
import { spansWith } from "./span_filters.js";

/** @typedef {"all" | "failed" | "rejected"} Outcome */

/**
 * What a figure is known to contain. A query omits the long or costly terms that it does not need.
 *
 * @typedef {{rejected?: number | boolean, hasUnmarkedErrors?: boolean}} Contents
 */

/** @type {RequestConditions} */
let model;

/** @param {RequestConditions} conditions */
export function setConditions(conditions) {
  model = conditions;
}

/**
 * Fetch the conditions once. The functions below require them.
 *
 * @param {AbortSignal} signal
 */
export async function loadConditions(signal) {
  if (!model) setConditions(await getJson("/api/zs/request-conditions", signal));
}

/** @param {string} spanName */
export function operationName(spanName) {
  const kept = [...spanName].slice(0, model.maxNameChars).join("");
  return kept.replace(new RegExp(model.idInName, "g"), "$1?");
}

/** @param {string} operation A question mark may replace an ID. */
function ofOperation(operation) {
  const parts = operation.split(/[/ ]\?/);
  const isTruncated = [...operation].length === model.maxNameChars;
  if (parts.length === 1 && !isTruncated) return `name = ${quoted(operation)}`;
  const literals = parts.map((part) => part.replace(/[\\.+*?()[\]{}|^$]/g, "\\$&"));
  const pattern = literals.join(`(?:${model.idInName}|[/ ]\\?)`);
  return `name =~ ${quoted(isTruncated ? `${pattern}.*` : pattern)}`;
}

/**
 * @param {Scope} scope
 * @returns {string[]} Conditions, for `spansWith`.
 */
export function conditionsOf({
  service,
  operation,
  kind,
  environment,
  rootOperations,
  isBackground,
}) {
  const conditions = [ofService(service, environment)];
  if (operation !== undefined) conditions.push(ofOperation(operation));
  if (kind) conditions.push(`kind = ${kind}`);
  if (operation !== undefined || kind || isBackground) return conditions;
  const jobs = rootOperations?.map(ofOperation);
  return [...conditions, jobs ? `(${jobs.join(" || ")})` : model.served];
}

/** @param {string[]} queries */
export function unionOf(queries) {
  return queries.length > 1 ? queries.map((query) => `(${query})`).join(" || ") : queries[0];
}

export const rejectedCondition = () => model.rejected;

/**
 * Return the condition for the failed requests whose own span shows the failure.
 *
 * @param {Contents} contents
 */
export function failedCondition({ rejected }) {
  return rejected ? `(${model.marked} && !${model.rejected})` : model.marked;
}

/** @param {string} spans A span filter. */
export const withoutInnerFailures = (spans) => `${model.innerFailures} !<< ${spans}`;

/**
 * Build the query for the requests with an outcome.
 *
 * @param {Scope} scope
 * @param {Outcome} outcome
 * @param {Contents} contents
 * @param {string[]} [conditions] Replaces those of the scope.
 */
export function requestQuery(scope, outcome, contents, conditions = conditionsOf(scope)) {
  const all = spansWith(...conditions);
  if (outcome === "all") return all;
  const service = ofService(scope.service, scope.environment);
  const rejections = spansWith(service, model.rejected);
  // The status of the response is on the server span above a GraphQL operation.
  const mayBeCarried =
    scope.operation !== undefined && scope.kind !== "server" && scope.kind !== "consumer";
  if (outcome === "rejected") {
    if (scope.operation === undefined) return rejections;
    const own = spansWith(...conditions, model.rejected);
    return mayBeCarried ? unionOf([own, `${rejections} >> ${all}`]) : own;
  }
  const queries = [spansWith(...conditions, failedCondition(contents))];
  if (contents.hasUnmarkedErrors) {
    const accepted = spansWith(...conditions, contents.rejected ? `!${model.rejected}` : "");
    queries.push(`${model.innerFailures} << ${accepted}`);
    // An aborted request may lack a span between its server span and its operation.
    if (scope.operation === undefined)
      queries.push(`(${spansWith(model.served)} !>> ${model.innerFailures}) && ${accepted}`);
    if (mayBeCarried) queries.push(`${spansWith(service, model.served, model.marked)} >> ${all}`);
  }
  const failed = unionOf(queries);
  return mayBeCarried && contents.rejected ? `${rejections} !>> (${failed})` : failed;
}

/**
 * Build the query for calls between two services.
 *
 * @param {Edge} call
 * @param {Outcome} [outcome]
 * @param {string} [environment]
 */
export function callQuery(call, outcome = "all", environment) {
  const { client, server, connection, condition } = call;
  const caller = ofService(client, environment);
  const error = outcome === "failed" && model.marked;
  const toPeers = spansWith(caller, "kind = client", condition, error);
  if (connection === "database" || connection === "external") return toPeers;
  if (connection === "publish") return spansWith(caller, "kind = producer", condition, error);
  if (connection === "consume")
    return spansWith(ofService(server, environment), "kind = consumer", condition, error);
  // Only within one service, or to tell requests from messages, do the span kinds matter.
  const isMessage = connection === "messaging";
  const sending = isMessage ? "kind = producer" : "kind = client";
  const from = [caller];
  const to = [ofService(server)];
  if (client === server) {
    from.push(sending);
    to.push(model.served);
  } else if (!isMessage) from.push("kind != producer");
  const received = requestQuery({ service: server }, outcome, call, to);
  if (outcome === "rejected") return `${spansWith(...from)} >> ${received}`;
  const queries = [`${spansWith(...from)} > (${received})`];
  const omitsRejections = Boolean(error && call.rejected);
  if (error) {
    const accepted = spansWith(...to, omitsRejections && `!${model.rejected}`);
    queries.push(`${spansWith(caller, sending, error)} > ${accepted}`);
  }
  if (condition) queries.push(omitsRejections ? `${spansWith(...to)} !< ${toPeers}` : toPeers);
  return unionOf(queries);
}
