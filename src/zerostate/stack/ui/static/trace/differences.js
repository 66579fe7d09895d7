// @ts-check
// Structural diff of two traces. Pure.

/** @import { Operation } from "./operations.js" */
/** @import { Summary } from "../base/api.js" */

/** Relative changes below this threshold are treated as noise. */
const MIN_CHANGE = 0.1;

/** So are changes below this share of the longer trace, however short their operation is. */
const MIN_TRACE_SHARE = 0.01;

/**
 * @typedef {"new" | "gone" | "slower" | "faster" | "alike"} Change
 *
 * @typedef {object} Difference An operation at the same tree position in both traces.
 * @property {string} name
 * @property {string} service
 * @property {number} depth
 * @property {Operation | undefined} current The operation in the inspected trace.
 * @property {Operation | undefined} baseline The operation in the baseline trace.
 * @property {number} deltaNs Duration minus the baseline's.
 * @property {number} selfDeltaNs Self time minus the baseline's.
 * @property {Change} change
 */

/**
 * @param {Operation} current Root of the operation tree.
 * @param {Operation} baseline
 * @returns {Difference[]} In pre-order, with the largest differences first among siblings.
 */
export function differencesOf(current, baseline) {
  /** @type {Difference[]} */
  const differences = [];
  const roots = [...current.children.values(), ...baseline.children.values()];
  const longestNs = roots.reduce((max, { durationNs }) => Math.max(max, durationNs), 0);
  const noiseNs = MIN_TRACE_SHARE * longestNs;
  const stack = childDifferences(current, baseline, noiseNs);
  for (let next = stack.pop(); next; next = stack.pop()) {
    differences.push(next);
    stack.push(...childDifferences(next.current, next.baseline, noiseNs));
  }
  return differences;
}

/**
 * @param {Operation | undefined} current
 * @param {Operation | undefined} baseline
 * @param {number} noiseNs
 * @returns {Difference[]} Sorted by absolute difference, ascending.
 */
function childDifferences(current, baseline, noiseNs) {
  const [own, others] = [current?.children ?? new Map(), baseline?.children ?? new Map()];
  return [...new Set([...own.keys(), ...others.keys()])]
    .map((key) => difference(own.get(key), others.get(key), noiseNs))
    .sort((a, b) => Math.abs(a.deltaNs) - Math.abs(b.deltaNs));
}

/**
 * @param {Operation | undefined} current
 * @param {Operation | undefined} baseline At least one of `current` and `baseline` is defined.
 * @param {number} noiseNs
 * @returns {Difference}
 */
function difference(current, baseline, noiseNs) {
  const { name, service, depth } = /** @type {Operation} */ (current ?? baseline);
  const deltaNs = (current?.durationNs ?? 0) - (baseline?.durationNs ?? 0);
  const selfDeltaNs = (current?.selfNs ?? 0) - (baseline?.selfNs ?? 0);
  return {
    name,
    service,
    depth: depth - 1,
    current,
    baseline,
    deltaNs,
    selfDeltaNs,
    change: changeOf(current, baseline, noiseNs),
  };
}

/**
 * @param {Operation | undefined} current
 * @param {Operation | undefined} baseline
 * @param {number} noiseNs
 * @returns {Change}
 */
function changeOf(current, baseline, noiseNs) {
  if (!baseline) return "new";
  if (!current) return "gone";
  const deltaNs = current.durationNs - baseline.durationNs;
  const longerNs = Math.max(current.durationNs, baseline.durationNs);
  if (Math.abs(deltaNs) <= Math.max(noiseNs, MIN_CHANGE * longerNs)) return "alike";
  return deltaNs > 0 ? "slower" : "faster";
}

/** @param {Summary} trace */
export const summaryNs = (trace) =>
  Number(BigInt(trace.maxEndTimeUnixNano) - BigInt(trace.minStartTimeUnixNano));

/**
 * Pick the default baseline: the trace of median duration, preferring traces with the same services
 * and no errors.
 *
 * @param {Summary[]} others Shortest first.
 * @param {Map<string, unknown>} services Services of the inspected trace.
 * @returns {Summary | undefined}
 */
export function defaultBaseline(others, services) {
  const same = others.filter(
    (summary) =>
      summary.services.length === services.size &&
      summary.services.every(({ name }) => services.has(name)),
  );
  const healthy = same.filter(({ errorSpanCount, title }) => !errorSpanCount && !title?.failed);
  const [among = []] = [healthy, same, others].filter((group) => group.length);
  return among[among.length >> 1];
}

/**
 * Return the baseline candidates for a trace.
 *
 * @param {Summary[]} traces
 * @param {{traceId: string, service: string, name: string}} root Root service and title of the inspected trace.
 * @returns {Summary[]} Other traces with the same root, shortest first.
 */
export function baselineCandidates(traces, { traceId, service, name }) {
  return traces
    .filter(
      (summary) =>
        summary.rootServiceName === service &&
        (summary.title?.name ?? summary.rootOperationName) === name &&
        summary.traceId !== traceId,
    )
    .sort((a, b) => summaryNs(a) - summaryNs(b));
}
