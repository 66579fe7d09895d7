// @ts-check
// What two traces do differently. Pure.

/** @import { Operation } from "./operations.js" */
/** @import { Summary } from "../base/api.js" */

/** A difference by less than this share is none: no two runs take the same time. */
const MIN_CHANGE = 0.1;

/**
 * @typedef {"new" | "gone" | "slower" | "faster" | "alike"} Change
 *
 * @typedef {object} Difference An operation at the same place in both traces.
 * @property {string} name
 * @property {string} service
 * @property {number} depth
 * @property {Operation | undefined} here In the trace that is looked at.
 * @property {Operation | undefined} there In the one that it is compared with.
 * @property {number} moreNs How much longer its spans took here.
 * @property {number} moreSelfNs How much longer it took itself.
 * @property {Change} change
 */

/**
 * @param {Operation} here The whole trace.
 * @param {Operation} there
 * @returns {Difference[]} As a tree from top to bottom, the largest differences first.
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
 * @returns {Difference[]} The largest last.
 */
function below(here, there) {
  const [own, others] = [here?.children ?? new Map(), there?.children ?? new Map()];
  return [...new Set([...own.keys(), ...others.keys()])]
    .map((key) => difference(own.get(key), others.get(key)))
    .sort((a, b) => Math.abs(a.moreNs) - Math.abs(b.moreNs));
}

/**
 * @param {Operation | undefined} here
 * @param {Operation | undefined} there At least one of them is there.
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
 * The trace that one is compared with unless the reader chooses: of median length among
 * those that called the same services and did not fail, as far as there are any.
 *
 * @param {Summary[]} others The shortest first.
 * @param {Map<string, unknown>} services Of the one.
 * @returns {Summary | undefined}
 */
export function usual(others, services) {
  const same = others.filter((one) => one.services.length === services.size && one.services.every(({ name }) => services.has(name)));
  const [among = []] = [same.filter((one) => !one.errorSpanCount), same, others].filter((some) => some.length);
  return among[among.length >> 1];
}

/**
 * Traces to compare one with.
 *
 * @param {Summary[]} traces
 * @param {{traceId: string, service: string, name: string}} root Of the one.
 * @returns {Summary[]} Others with the same root, the shortest first.
 */
export function alike(traces, { traceId, service, name }) {
  return traces
    .filter((one) => one.rootServiceName === service && one.rootOperationName === name && one.traceId !== traceId)
    .sort((a, b) => summaryNs(a) - summaryNs(b));
}
