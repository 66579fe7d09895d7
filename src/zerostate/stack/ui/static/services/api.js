// @ts-check
// Client for the service metrics API. Times in responses are in microseconds.

/** @import { Scope } from "./queries.js" */
/** @import { Steps } from "./steps.js" */
import { getJson } from "../base/api.js";
import { fitSteps } from "./steps.js";

/**
 * @typedef {object} Metrics
 * @property {number} calls
 * @property {number} errors
 * @property {number} callsPerSecond
 * @property {number} errorRatio
 * @property {number} total Sum of all durations.
 * @property {boolean} [estimated] Whether the figures are extrapolated from sampled spans.
 * @property {number} p50
 * @property {number} p95
 * @property {number} p99
 *
 * @typedef {Metrics & {start: number}} Point
 * @typedef {{traceID: string, spanID: string, duration: number}} Slowest
 *
 * @typedef {object} ServiceOnly
 * @property {string} service
 * @property {Metrics} [spans] Metrics of `rootOperations`, or else of all spans, if the service received no requests.
 * @property {string[]} [rootOperations]
 * @property {Point[]} [points]
 * @typedef {Metrics & ServiceOnly} Service
 *
 * @typedef {"request" | "messaging" | "database" | "external" | "publish" | "consume"} Connection
 * @typedef {object} CallOnly
 * @property {string} client
 * @property {string} server
 * @property {Connection} connection
 * @property {{p50: number, p95: number, p99: number}} atServer
 * @property {string} [condition] TraceQL condition for the spans that name the topic or a peer.
 * @typedef {Metrics & CallOnly} Call
 *
 * @typedef {object} Graph
 * @property {Steps} steps
 * @property {Service[]} services
 * @property {Call[]} calls
 * @property {string[]} [statementKeys]
 * @property {string[]} [environments]
 *
 * @typedef {object} OperationOnly
 * @property {string} service
 * @property {string} operation
 * @property {string} kind
 * @property {Slowest} slowest
 * @property {Point[]} points
 * @typedef {Metrics & OperationOnly} Operation
 *
 * @typedef {object} HistoryOnly
 * @property {Steps} steps
 * @property {number} start
 * @property {number} end
 * @property {boolean} receivesCalls Whether the metrics cover incoming requests only.
 * @property {string[]} [rootOperations]
 * @property {Slowest | null} slowest
 * @property {string[]} [environments]
 * @property {number[]} bounds Heatmap bucket boundaries; one more than the number of rows.
 * @property {(Point & {counts: number[]})[]} points Non-empty steps only.
 * @typedef {Metrics & HistoryOnly} History
 */

/**
 * @param {string} name Endpoint name.
 * @param {Steps} steps
 * @param {Record<string, string | undefined>} params
 * @param {AbortSignal} signal
 * @returns {Promise<any>}
 */
function request(name, { startMs, endMs, stepMin, environment }, params, signal) {
  // The server includes the entire minute that contains `end`.
  const query = new URLSearchParams({ start: `${startMs * 1000}`, end: `${Math.floor(endMs * 1000) - 1}`, step: `${stepMin}m` });
  // An operation may have an empty name.
  for (const [key, value] of Object.entries({ ...params, environment })) if (value !== undefined) query.set(key, value);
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
  return { ...(fitted.stepMin === steps.stepMin ? response : await request(name, fitted, params, signal)), steps: fitted };
}

/**
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @param {string} [service] Restricts the graph to this service and its calls.
 * @returns {Promise<Graph>}
 */
export function getGraph(steps, signal, service) {
  return requestFitted("service-graph", steps, { service }, signal);
}

/**
 * @param {string} service
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @returns {Promise<{operations: Operation[], steps: Steps}>}
 */
export function getOperationTrends(service, steps, signal) {
  return requestFitted("operations", steps, { service }, signal);
}

/**
 * @param {Scope} scope
 * @param {Steps} steps
 * @param {AbortSignal} signal
 * @returns {Promise<History>}
 */
export function getHistory({ service, operation, kind }, steps, signal) {
  return requestFitted("durations", steps, { service, operation, kind }, signal);
}
