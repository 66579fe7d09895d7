// @ts-check
// Logs tab: the trace's log records in chronological order.

/** @import { Log } from "../logs/params.js" */
/** @import { Shown } from "./trace.js" */
import { getJson } from "../base/api.js";
import { h, notice, outside } from "../base/dom.js";
import { signed } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { part } from "../base/page.js";
import { address } from "../base/timerange.js";
import { logPages } from "../logs/rows.js";

/** @param {Shown} shown */
export function draw({ page, trace }) {
  const params = { traceId: trace.traceId, order: "oldest", limit: "1000" };
  const spanOf = new Map(trace.spans.map((span) => [span.storedId, span]));
  const told = {
    /** @param {Log} log */
    time(log) {
      const offset = spanOf.get(log.spanId ?? "")?.clockOffsetNs ?? 0;
      return signed(Number(nanos(log.timeUnixNano) - trace.startNs) + offset);
    },
    /** @param {Log} log */
    link({ spanId }) {
      const span = spanOf.get(spanId ?? "");
      const href = address(`/trace/${trace.traceId}`, { span: span?.spanId });
      return span ? h("a", { href, "data-nav": true, class: "log-trace" }, outside(span.name)) : false;
    },
  };
  const list = part(page, getJson(address("/api/zs/logs", params), page.signal), (answer) =>
    answer.logs.length ? logPages(page, params, answer, told) : [nothing()],
  );
  return { nodes: [list] };
}

function nothing() {
  return notice(
    "empty",
    "No logs for this trace",
    h("p", {}, "Log records that carry this trace ID appear here. In many SDKs, you can enable log export with ", h("code", {}, "OTEL_LOGS_EXPORTER=otlp"), "."),
  );
}
