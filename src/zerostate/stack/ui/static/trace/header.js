// @ts-check
// Trace header: summary, critical path, error origin, clock skew, messages and linked traces.

/** @import { Link } from "../../responses.js" */
/** @import { Span, Trace } from "./model.js" */
/** @import { TraceContext } from "./trace.js" */
import { afterPaint, copyButton, h, untrustedName, untrustedText } from "../base/dom.js";
import {
  dateTime,
  duration,
  escapeName,
  number,
  percent,
  plural,
  shortId,
  truncate,
} from "../base/format.js";
import { setTitle } from "../base/page.js";
import { refreshElement } from "../base/poll.js";
import { routePath } from "../base/prefix.js";
import { readableName } from "../base/readable_names.js";
import { buildUrl } from "../base/timerange.js";
import { statusMark, titleService } from "../base/trace_title.js";
import { traceFindings } from "../findings/findings.js";
import { getErrorOrigin, getMessages, getValues } from "./api.js";
import { messageList, messageTraceIds } from "./messages.js";
import { queueWaitNs, titleSpan } from "./model.js";

/** Maximum linked traces listed; a settlement may link to thousands of tasks. */
const MAX_LINKS = 100;

/** Lists with up to this many links start expanded. */
const OPEN_LINKS = 3;

/** Maximum skewed clocks listed. */
const MAX_CLOCKS = 3;

/** Show both root and total duration if this share of the trace lies outside the root span. */
const TOTAL_DURATION_SHARE = 0.05;

/** Length limit for the document title. */
const MAX_TITLE_CHARS = 80;

/** Name of the root span of a peer network task. */
const TASK_SPAN = "task.run";

/** @param {TraceContext} traceContext */
export function head(traceContext) {
  const { trace } = traceContext;
  const root = titleSpan(trace);
  const named = h(
    "div",
    {},
    heading(trace, root),
    h(
      "p",
      { class: "trace-id-line" },
      h("span", { class: "mono", "data-testid": "trace-id" }, trace.traceId),
      copyButton(trace.traceId, "trace ID"),
      ...viewLinks(trace),
    ),
  );
  return h(
    "header",
    { class: "trace-head", "data-trace-id": trace.traceId },
    h("div", { class: "head-top" }, named, facts(trace, root), detailsToggle()),
    errorSummary(traceContext),
    partialNote(trace),
    criticalPathSummary(traceContext),
    traceFindings(trace.traceId, traceContext.page.signal),
    reporters(traceContext),
    clocks(traceContext),
    linkedTraces(traceContext),
  );
}

/** @param {Trace} trace */
function partialNote(trace) {
  if (!trace.isPartial) return null;
  return h(
    "p",
    { class: "where", "data-testid": "partial-trace" },
    "This trace was not sampled, so it has only the work that failed or was slow.",
  );
}

/** On a phone, the timeline comes first, and this button shows the rest; see trace.css. */
function detailsToggle() {
  const button = h(
    "button",
    { type: "button", class: "head-toggle", "aria-expanded": "false" },
    "Details",
  );
  button.addEventListener(
    "click",
    () => (button.ariaExpanded = String(button.ariaExpanded !== "true")),
  );
  return button;
}

/** @param {Trace} trace Without a root span, the outcome is unknown, so any error counts. */
function hasFailed(trace) {
  const root = titleSpan(trace);
  return trace.title?.failed ?? (root?.status === "ERROR" || Boolean(root?.parentSpanId));
}

/**
 * Update the parts of a header that changed in a later version of its trace.
 *
 * @param {HTMLElement} header
 * @param {TraceContext} traceContext Its `path` must have loaded.
 * @param {Trace} previous
 * @returns {Promise<() => void>} Applies the update, so that the caller can compensate for a change in height.
 */
export async function headUpdate(header, traceContext, previous) {
  const { trace } = traceContext;
  const summary = criticalPathSummary(traceContext);
  await traceContext.path;
  return () => {
    const root = titleSpan(trace);
    refreshElement(header.querySelector("h1"), heading(trace, root));
    refreshElement(header.querySelector(".head-facts"), facts(trace, root));
    refreshElement(header.querySelector("[data-testid=where-time-went]"), summary);
    if (trace.errorCount !== previous.errorCount || hasFailed(trace) !== hasFailed(previous)) {
      header.querySelector(".where.failed")?.remove();
      header.querySelector(".head-top")?.after(errorSummary(traceContext) ?? "");
    }
    if (previous.unfinished.length && !trace.unfinished.length) {
      header
        .querySelector(".trace-findings")
        ?.replaceWith(traceFindings(trace.traceId, traceContext.page.signal));
    }
    if (trace.hasQueueSpans && queueSpanCount(trace) !== queueSpanCount(previous))
      header.querySelector(".linked")?.replaceWith(linkedTraces(traceContext));
    if (trace.clocks.length !== previous.clocks.length) {
      header.querySelector(".clocks")?.remove();
      header.querySelector(".linked")?.before(clocks(traceContext) ?? "");
    }
  };
}

/** @param {Trace} trace Only finished spans count. */
const queueSpanCount = ({ spans }) =>
  spans.filter(({ kind, state }) => !state && (kind === "PRODUCER" || kind === "CONSUMER")).length;

/**
 * @param {Trace} trace
 * @param {Span | null} root
 */
function heading(trace, root) {
  const hasRoot = root !== null && !root.parentSpanId;
  const name = trace.title?.name ?? root?.name ?? "";
  const title = root ? untrustedName(name, "title-name") : "Empty trace";
  setTitle(
    `${truncate(escapeName(readableName(name)), MAX_TITLE_CHARS) || "Trace"} · ${shortId(trace.traceId)}`,
  );
  return h(
    "h1",
    {},
    title,
    statusMark(trace.title),
    root && untrustedText(titleService(trace.title, root.service), "title-service"),
    !hasRoot && !trace.isPartial && h("span", { class: "mark orphan" }, "Root span missing"),
  );
}

/**
 * Render links to other views of the trace.
 *
 * @param {Trace} trace
 */
function viewLinks(trace) {
  const isTask = trace.spans.some((span) => span.name === TASK_SPAN);
  const isJob = trace.spans.some((span) => span.name === "job.run");
  return [
    isJob && h("a", { href: `/job/${trace.traceId}`, "data-nav": true }, "Job details"),
    isTask &&
      !isJob &&
      h("a", { href: `/task/${trace.traceId}`, "data-nav": true }, "Task details"),
    h("a", { href: buildUrl("/compare", { a: trace.traceId }), "data-nav": true }, "Compare"),
  ];
}

/**
 * @param {Trace} trace
 * @param {Span | null} root
 */
function facts(trace, root) {
  const outlastsRoot =
    root && !root.parentSpanId && root.durationNs < trace.durationNs * (1 - TOTAL_DURATION_SHARE);
  const [running, abandoned, unfinished] = ["running", "abandoned", "unfinished"].map(
    (state) => trace.spans.filter((span) => span.state === state).length,
  );
  return h(
    "dl",
    { class: "head-facts" },
    fact("Start", dateTime(trace.startNs), "minor"),
    root && queueWaitNs(root) ? fact("Queue wait", duration(queueWaitNs(root))) : null,
    outlastsRoot
      ? fact(root.kind === "SERVER" ? "Request" : "Root span", duration(root.durationNs))
      : null,
    fact(
      running || unfinished ? "Elapsed" : outlastsRoot ? "Total duration" : "Duration",
      duration(trace.durationNs),
    ),
    fact("Services", number(trace.services.size), "minor"),
    fact("Depth", number(trace.depth), "minor"),
    fact("Spans", number(trace.spans.length)),
    fact("Errors", number(trace.errorCount), trace.errorCount && hasFailed(trace) ? "bad" : ""),
    trace.tokens ? fact("Tokens", trace.tokens.text, "minor") : null,
    running ? fact("Running", number(running)) : null,
    abandoned ? fact("Abandoned", number(abandoned), "warn") : null,
    unfinished ? fact("Unfinished", number(unfinished), "warn") : null,
    trace.orphanCount ? fact("Orphans", number(trace.orphanCount), "warn") : null,
  );
}

/**
 * @param {string} term
 * @param {string} value
 * @param {string} [className]
 */
function fact(term, value, className = "") {
  return h("div", { class: className }, h("dt", {}, term), h("dd", {}, value));
}

/**
 * Render the critical path summary once the path has loaded.
 *
 * @param {TraceContext} traceContext
 */
function criticalPathSummary({ trace, path }) {
  const line = h("p", { class: "where", "data-testid": "where-time-went" });
  path.then(
    ({ summary }) => {
      const span = summary && trace.bySpanId.get(summary.spanId);
      // A single span is always the entire path.
      if (!span || trace.spans.length === 1) return;
      const { spanCount, share, idleRatio } = summary;
      const href = buildUrl(`/trace/${trace.traceId}`, { span: span.spanId });
      const name = h(
        "a",
        { href, "data-nav": true },
        untrustedName(
          spanCount === 1 && span.summary
            ? `${readableName(span.name)} ${truncate(span.summary, MAX_TITLE_CHARS)}`
            : span.name,
        ),
      );
      const many = spanCount > 1 ? `, ${plural(spanCount, "span")}` : "";
      line.append(
        "Critical path: ",
        h("b", {}, percent(share)),
        ` (${duration(summary.duration)}${many}) in `,
        untrustedText(span.service),
        ": ",
        name,
        ".",
      );
      if (idleRatio)
        line.prepend(
          h("span", {}, `Idle time: ${percent(idleRatio)} of the trace (for example, queueing). `),
        );
    },
    () => {},
  );
  return line;
}

/** @param {TraceContext} traceContext */
function errorSummary({ page, trace }) {
  if (!trace.errorCount) return null;
  const line = h("p", {
    class: `where failed ${hasFailed(trace) ? "" : "within"}`,
    "data-testid": "where-it-failed",
  });
  // Fetch after the first paint, so that a large trace is not delayed.
  afterPaint()
    .then(() => getErrorOrigin(trace.traceId, page.signal))
    .then((origin) => {
      if (!origin) return;
      const href = buildUrl(`/trace/${trace.traceId}`, { span: origin.spanId });
      const name = h(
        "a",
        { href, "data-nav": true },
        untrustedText(truncate(readableName(origin.operation), MAX_TITLE_CHARS)),
      );
      line.append(h("b", {}, untrustedText(origin.headline)), ": ", name);
      if (origin.message) line.append(" – ", untrustedText(origin.message));
    })
    .catch((error) => {
      if (!page.signal.aborted) line.append(`Failed to load the error origin: ${error.message}`);
    });
  return line;
}

/**
 * Render the peers that returned spans to a task's requester.
 *
 * @param {TraceContext} traceContext
 */
function reporters({ page, trace }) {
  if (!trace.spans.some((span) => span.name === TASK_SPAN)) return null;
  const line = h("p", { class: "where", "data-testid": "reporters" });
  const values = (/** @type {string} */ key) =>
    getValues(trace.traceId, `resource.zerostate.reported.${key}`, page.signal);
  afterPaint()
    .then(() => Promise.all([values("by"), values("omitted_spans")]))
    .then(([signers, omitted]) => {
      const services = new Set(
        trace.spans.filter((span) => signers.get(span.spanId)).map((span) => span.service),
      );
      if (!services.size) return;
      line.append("Spans reported by other peers: ", untrustedText([...services].join(", ")), ".");
      if ([...omitted.values()].some(Boolean))
        line.append(" ", h("b", {}, "Incomplete:"), " a peer omitted spans.");
    })
    .catch((error) => {
      if (!page.signal.aborted) line.append(`Failed to load the reporting peers: ${error.message}`);
    });
  return line;
}

/** @param {TraceContext} traceContext */
function clocks({ page, trace }) {
  if (!trace.clocks.length) return null;
  const named = trace.clocks.slice(0, MAX_CLOCKS).map(({ host, offset, spanCount }) => {
    const off = `${duration(Math.abs(offset))} ${offset > 0 ? "behind" : "ahead"}`;
    return h(
      "li",
      {},
      "Estimated clock skew: ",
      untrustedText(host),
      ` is ${off} (${plural(spanCount, "span")})`,
    );
  });
  const rest = trace.clocks.length - named.length;
  if (rest > 0) named.push(h("li", {}, `and ${plural(rest, "more host")}`));
  const url = new URL(page.url);
  if (trace.isUnadjusted) url.searchParams.delete("times");
  else url.searchParams.set("times", "sent");
  const other = h(
    "a",
    { href: routePath(url) + url.search, "data-nav": true },
    trace.isUnadjusted ? "Adjust for skew" : "Show raw timestamps",
  );
  const note = trace.isUnadjusted ? "Showing raw timestamps." : "Timestamps are adjusted.";
  return h(
    "div",
    { class: "clocks", "data-testid": "clocks" },
    h("ul", {}, ...named),
    h("p", {}, `${note} `, other),
  );
}

/** @param {TraceContext} traceContext */
function linkedTraces({ page, trace, links }) {
  const target = h("section", { class: "linked", "aria-label": "Linked traces" });
  Promise.all([links, trace.hasQueueSpans ? getMessages(trace.traceId, page.signal) : null])
    .then(([all, messages]) => {
      const listed = messageTraceIds(messages);
      const loaded = all.filter((link) => !listed.has(link.traceId));
      target.append(
        ...messageList(messages, trace.traceId),
        ...linkList(
          "Linked from",
          loaded.filter((link) => link.direction === "in"),
        ),
        ...linkList(
          "Links to",
          loaded.filter((link) => link.direction === "out"),
        ),
      );
    })
    .catch((error) => {
      if (!page.signal.aborted)
        target.append(
          h("p", { class: "field-error" }, `Failed to load linked traces: ${error.message}`),
        );
    });
  return target;
}

/**
 * @param {string} title
 * @param {Link[]} links
 */
function linkList(title, links) {
  if (!links.length) return [];
  // List each trace once, even if several of its spans are linked.
  const traces = [...new Map(links.map((link) => [link.traceId, link])).values()];
  const items = traces.slice(0, MAX_LINKS).map((link) => {
    const href = `/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}`;
    const absent = link.spanNames.length ? "Root span missing" : "Trace not found";
    const name = link.rootServiceName
      ? untrustedName(link.title ?? link.rootOperationName)
      : absent;
    return h(
      "li",
      { "data-testid": "linked-trace", "data-trace-id": link.traceId },
      h("a", { href, "data-nav": true }, name),
      link.rootServiceName && untrustedText(link.rootServiceName, "aside"),
      h("span", { class: "mono aside" }, shortId(link.traceId)),
    );
  });
  const rest = traces.length - MAX_LINKS;
  if (rest > 0) items.push(h("li", {}, `and ${plural(rest, "more trace")}`));
  const head = h("summary", {}, title, h("span", { class: "count" }, number(traces.length)));
  return [h("details", { open: traces.length <= OPEN_LINKS }, head, h("ul", {}, ...items))];
}
