// @ts-check
// Logs tab: the trace's log records in chronological order.

/** @import { Log } from "../../responses.js" */
/** @import { TraceContext } from "./trace.js" */
import { getJson } from "../base/api.js";
import { h, notice, untrustedName } from "../base/dom.js";
import { signedDuration } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { asyncSection } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { logPages } from "../logs/rows.js";

/** @param {TraceContext} traceContext */
export function draw({ page, trace }) {
  const params = { traceId: trace.traceId, order: "oldest", limit: "1000" };
  const spanOf = new Map(trace.spans.map((span) => [span.storedId, span]));
  const rowOptions = {
    /** @param {Log} log */
    time(log) {
      const offset = spanOf.get(log.spanId ?? "")?.clockOffsetNs ?? 0;
      return signedDuration(Number(nanos(log.timeUnixNano) - trace.startNs) + offset);
    },
    /** @param {Log} log */
    link({ spanId }) {
      const span = spanOf.get(spanId ?? "");
      const href = buildUrl(`/trace/${trace.traceId}`, { span: span?.spanId });
      return span
        ? h("a", { href, "data-nav": true, class: "log-trace" }, untrustedName(span.name))
        : false;
    },
  };
  const list = asyncSection(
    page,
    getJson(buildUrl("/api/zs/logs", params), page.signal),
    (response) =>
      response.logs.length ? logPages(page, params, response, rowOptions) : [emptyState()],
  );
  return { nodes: [list] };
}

function emptyState() {
  return notice(
    "empty",
    "No logs for this trace",
    h(
      "p",
      {},
      "Log records that carry this trace ID appear here. In many SDKs, you can enable log export with ",
      h("code", {}, "OTEL_LOGS_EXPORTER=otlp"),
      ".",
    ),
  );
}
