// @ts-check
// Client for the service metrics API. Times in responses are in microseconds.

/** @import { DurationHistory, Edge, Operations, ServiceGraph } from "../../responses.js" */
/** @import { Scope } from "./span_filters.js" */
/** @import { Steps } from "./steps.js" */
import { getJson } from "../base/api.js";
import { fitSteps } from "./steps.js";

/** @typedef {Edge["connection"]} Connection */
/** @typedef {ServiceGraph & {steps: Steps}} Graph */
/** @typedef {DurationHistory & {steps: Steps}} History */

/** Frequent health checks would dilute the error ratio and the percentiles of a service. */
export const SEPARATE_CHECKS = { separateHealthChecks: "true" };

/**
 * @param {string} name Endpoint name.
 * @param {Steps} steps
 * @param {Record<string, string | undefined>} params
 * @param {AbortSignal} signal
 * @returns {Promise<any>}
 */
function request(name, { startMs, endMs, stepMin, environment }, params, signal) {
  // The server includes the entire minute that contains `end`.
  const query = new URLSearchParams({
    start: `${startMs * 1000}`,
    end: `${Math.floor(endMs * 1000) - 1}`,
    step: `${stepMin}m`,
  });
  // An operation may have an empty name.
  for (const [key, value] of Object.entries({ ...params, environment }))
    if (value !== undefined) query.set(key, value);
  return getJson(`/api/zs/${name}?${query}`, signal);
}

/**
 * Like `request`, but fit the steps to the stored data. The result has them as `steps`.
 *
 * @type {typeof request}
 */
export async function requestFitted(name, steps, params, signal) {
  const response = await request(name, steps, params, signal);
  const fitted = fitSteps(steps, response.dataStart / 1000);
  // Steps are aligned with the end, so those of the same length are already in the response.
  return {
    ...(fitted.stepMin === steps.stepMin ? response : await request(name, fitted, params, signal)),
    steps: fitted,
  };
}

/**
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @param {string} [service] Restricts the graph to this service and its calls.
 * @returns {Promise<Graph>}
 */
export function getGraph(steps, signal, service) {
  return requestFitted("service-graph", steps, { service, ...SEPARATE_CHECKS }, signal);
}

/**
 * @param {"endpoints" | "operations"} route
 * @param {string} service
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @returns {Promise<Operations & {steps: Steps}>}
 */
export function getOperationTrends(route, service, steps, signal) {
  return requestFitted(route, steps, { service }, signal);
}

/**
 * @param {Scope} scope
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @returns {Promise<History>}
 */
export function getHistory({ service, operation, kind }, steps, signal) {
  return requestFitted(
    "durations",
    steps,
    { service, operation, kind, ...SEPARATE_CHECKS },
    signal,
  );
}
