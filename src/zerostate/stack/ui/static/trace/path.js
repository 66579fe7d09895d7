// @ts-check
// What the end of a trace waited for. Pure.

/** @import { PathColumns } from "./api.js" */
/** @import { Span, Trace } from "./model.js" */
import { idsOf } from "./model.js";
import { operationKey } from "./operations.js";

/**
 * @typedef {{fromNs: number, toNs: number}} Stretch Since the trace's start.
 * @typedef {Map<Span, Stretch[]>} CriticalPath When each span held up the trace.
 */

/**
 * @param {Trace} trace
 * @param {PathColumns} columns
 * @returns {CriticalPath}
 */
export function readPath(trace, columns) {
  const spans = idsOf(columns.spanIds).map((id) => trace.bySpanId.get(id));
  const laterNs = Number(BigInt(columns.startTimeUnixNano) - trace.startNs);
  /** @type {CriticalPath} */
  const path = new Map();
  for (const [at, place] of columns.span.entries()) {
    const span = spans[place];
    // More of the trace may have arrived in between.
    if (!span) continue;
    const fromNs = columns.start[at] + laterNs - (trace.isAsSent ? span.clockOffsetNs : 0);
    const stretch = { fromNs, toNs: fromNs + columns.duration[at] };
    const known = path.get(span);
    if (known) known.push(stretch);
    else path.set(span, [stretch]);
  }
  return path;
}

/** @param {Stretch[] | undefined} stretches */
export function lengthNs(stretches) {
  return (stretches ?? []).reduce((sum, { fromNs, toNs }) => sum + toNs - fromNs, 0);
}

/**
 * @param {Trace} trace
 * @param {CriticalPath} path
 * @returns {number} For how long nothing ran that the end waited for, in nanoseconds.
 */
export function idleNs(trace, path) {
  let busyNs = 0;
  for (const stretches of path.values()) busyNs += lengthNs(stretches);
  return Math.max(0, trace.durationNs - busyNs);
}

/**
 * Where most of the time went: an operation of a service, with the span that took longest.
 *
 * @param {Trace} trace
 * @param {CriticalPath} path
 * @returns {{span: Span, spanCount: number, ns: number, share: number} | null}
 */
export function longestWait(trace, path) {
  /** @type {Map<string, {span: Span, spanCount: number, ns: number, longestNs: number}>} */
  const found = new Map();
  for (const [span, stretches] of path) {
    const ns = lengthNs(stretches);
    const key = operationKey(span);
    const known = found.get(key);
    if (!known) {
      found.set(key, { span, spanCount: 1, ns, longestNs: ns });
      continue;
    }
    known.ns += ns;
    known.spanCount += 1;
    if (ns > known.longestNs) {
      known.longestNs = ns;
      known.span = span;
    }
  }
  const [first] = [...found.values()].sort((a, b) => b.ns - a.ns);
  return first?.ns ? { ...first, share: first.ns / trace.durationNs } : null;
}
