// @ts-check
// Critical path of a trace. Pure.

/** @import { PathColumns } from "../../responses.js" */
/** @import { Span, Trace } from "./model.js" */
import { idsOf } from "./model.js";

/**
 * @typedef {{fromNs: number, toNs: number}} Segment Offsets from the trace's start.
 * @typedef {Map<Span, Segment[]> & {summary?: PathColumns["summary"]}} CriticalPath Critical path segments by span.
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
  path.summary = columns.summary;
  for (const [at, place] of columns.span.entries()) {
    const span = spans[place];
    // The path may include spans that arrived after the trace was loaded.
    if (!span) continue;
    const fromNs = columns.start[at] + laterNs - (trace.isUnadjusted ? span.clockOffsetNs : 0);
    const segment = { fromNs, toNs: fromNs + columns.duration[at] };
    // A running span has grown since the trace was loaded.
    if (span.state)
      segment.toNs = Math.max(fromNs, Math.min(segment.toNs, span.offsetNs + span.durationNs));
    const known = path.get(span);
    if (known) known.push(segment);
    else path.set(span, [segment]);
  }
  return path;
}

/** @param {Segment[] | undefined} segments */
export function lengthNs(segments) {
  return (segments ?? []).reduce((sum, { fromNs, toNs }) => sum + toNs - fromNs, 0);
}
