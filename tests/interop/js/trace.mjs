// Minimal W3C Trace Context propagation.
import { randomBytes } from "node:crypto";

const PARENT = /^00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})$/;

// Returns a child of the span in `headers`, or a root span.
export function startSpan(headers = {}) {
  const match = PARENT.exec(headers.traceparent ?? "");
  return {
    trace_id: match?.[1] ?? randomBytes(16).toString("hex"),
    parent_id: match?.[2] ?? "",
    span_id: randomBytes(8).toString("hex"),
    flags: match?.[3] ?? "03",
  };
}

export function headersOf(span) {
  return { traceparent: `00-${span.trace_id}-${span.span_id}-${span.flags}` };
}
