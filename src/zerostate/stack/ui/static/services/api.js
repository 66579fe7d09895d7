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
 * The result has `steps`, which end earlier than requested if the response is a published one.
 *
 * @param {string} name Endpoint name.
 * @param {Steps} steps
 * @param {Record<string, string | undefined>} params
 * @param {AbortSignal} signal
 * @returns {Promise<any>}
 */
async function request(name, steps, params, signal) {
  const { startMs, endMs, stepMin, environment } = steps;
  // The server includes the entire minute that contains `end`.
  const query = new URLSearchParams({
    start: `${startMs * 1000}`,
    end: `${Math.floor(endMs * 1000) - 1}`,
    step: `${stepMin}m`,
  });
  // An operation may have an empty name.
  for (const [key, value] of Object.entries({ ...params, environment }))
    if (value !== undefined) query.set(key, value);
  /** @type {string | null} */
  let age = null;
  const body = await getJson(
    `/api/zs/${name}?${query}`,
    signal,
    (headers) => (age = headers.get("Age")),
  );
  if (age === null) return { ...body, steps };
  const coveredMs = Math.min(endMs, body.end / 1000, Date.now() - Number(age) * 1000);
  return { ...body, steps: { ...steps, startMs: body.start / 1000, endMs: coveredMs } };
}

/**
 * Like `request`, but fit the steps to the stored data.
 *
 * @type {typeof request}
 */
export async function requestFitted(name, steps, params, signal) {
  const first = await request(name, steps, params, signal);
  const fitted = fitSteps(first.steps, first.dataStart / 1000);
  // Steps are aligned with the end, so those of the same length are already in the response.
  return fitted.stepMin === steps.stepMin
    ? { ...first, steps: fitted }
    : request(name, fitSteps(steps, first.dataStart / 1000), params, signal);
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
