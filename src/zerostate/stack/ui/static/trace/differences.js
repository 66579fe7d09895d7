// @ts-check
// Structural diff of two traces. Pure.

/** @import { Operation } from "./operations.js" */
/** @import { Summary } from "../base/api.js" */

/** Relative changes below this threshold are treated as noise. */
const MIN_CHANGE = 0.1;

/**
 * @typedef {"new" | "gone" | "slower" | "faster" | "alike"} Change
 *
 * @typedef {object} Difference An operation at the same tree position in both traces.
 * @property {string} name
 * @property {string} service
 * @property {number} depth
 * @property {Operation | undefined} here The operation in the inspected trace.
 * @property {Operation | undefined} there The operation in the baseline trace.
 * @property {number} moreNs Duration minus the baseline's.
 * @property {number} moreSelfNs Self time minus the baseline's.
 * @property {Change} change
 */

/**
 * @param {Operation} here Root of the operation tree.
 * @param {Operation} there
 * @returns {Difference[]} In pre-order, with the largest differences first among siblings.
 */
export function differencesOf(here, there) {
  /** @type {Difference[]} */
  const found = [];
  const waiting = below(here, there);
  for (let next = waiting.pop(); next; next = waiting.pop()) {
    found.push(next);
    waiting.push(...below(next.here, next.there));
  }
  return found;
}

/**
 * @param {Operation | undefined} here
 * @param {Operation | undefined} there
 * @returns {Difference[]} Sorted by absolute difference, ascending.
 */
function below(here, there) {
  const [own, others] = [here?.children ?? new Map(), there?.children ?? new Map()];
  return [...new Set([...own.keys(), ...others.keys()])]
    .map((key) => difference(own.get(key), others.get(key)))
    .sort((a, b) => Math.abs(a.moreNs) - Math.abs(b.moreNs));
}

/**
 * @param {Operation | undefined} here
 * @param {Operation | undefined} there At least one of `here` and `there` is defined.
 * @returns {Difference}
 */
function difference(here, there) {
  const { name, service, depth } = /** @type {Operation} */ (here ?? there);
  const moreNs = (here?.durationNs ?? 0) - (there?.durationNs ?? 0);
  const moreSelfNs = (here?.selfNs ?? 0) - (there?.selfNs ?? 0);
  return { name, service, depth: depth - 1, here, there, moreNs, moreSelfNs, change: changeOf(here, there) };
}

/**
 * @param {Operation | undefined} here
 * @param {Operation | undefined} there
 * @returns {Change}
 */
function changeOf(here, there) {
  if (!there) return "new";
  if (!here) return "gone";
  const moreNs = here.durationNs - there.durationNs;
  if (Math.abs(moreNs) <= MIN_CHANGE * Math.max(here.durationNs, there.durationNs)) return "alike";
  return moreNs > 0 ? "slower" : "faster";
}

/** @param {Summary} trace */
export const summaryNs = (trace) => Number(BigInt(trace.maxEndTimeUnixNano) - BigInt(trace.minStartTimeUnixNano));

/**
 * Pick the default baseline: the trace of median duration, preferring traces with the same services
 * and no errors.
 *
 * @param {Summary[]} others Shortest first.
 * @param {Map<string, unknown>} services Services of the inspected trace.
 * @returns {Summary | undefined}
 */
export function usual(others, services) {
  const same = others.filter((one) => one.services.length === services.size && one.services.every(({ name }) => services.has(name)));
  const [among = []] = [same.filter((one) => !one.errorSpanCount), same, others].filter((some) => some.length);
  return among[among.length >> 1];
}

/**
 * Return the baseline candidates for a trace.
 *
 * @param {Summary[]} traces
 * @param {{traceId: string, service: string, name: string}} root Root of the inspected trace.
 * @returns {Summary[]} Other traces with the same root, shortest first.
 */
export function alike(traces, { traceId, service, name }) {
  return traces
    .filter((one) => one.rootServiceName === service && one.rootOperationName === name && one.traceId !== traceId)
    .sort((a, b) => summaryNs(a) - summaryNs(b));
}
