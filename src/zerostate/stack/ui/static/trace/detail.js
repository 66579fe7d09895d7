// @ts-check
// Span details panel.

/** @import { KeyValue, Link, Log, Logs, OtlpEvent, OtlpSpan } from "../../responses.js" */
/** @import { Contents } from "./api.js" */
/** @import { Span, Trace } from "./model.js" */
/** @import { CriticalPath } from "./critical_path.js" */
import { copyButton, h, untrustedName, untrustedText } from "../base/dom.js";
import { dateTime, duration, percent, plural, shortId, signedDuration } from "../base/format.js";
import { attribute, displayValue, nanos } from "../base/otlp.js";
import { PROFILE_EVENT } from "../base/server_constants.js";
import { stackTrace } from "../base/stack_trace.js";
import { MAX_ITEMS, attributeTable, batchedList, longText, section } from "../base/values.js";
import { logList } from "../logs/rows.js";
import { messageSection } from "./conversation.js";
import { queueWaitNs, rawStartNs } from "./model.js";
import { lengthNs } from "./critical_path.js";
import { profileSection } from "./profile.js";
import { elapsedText } from "./span_row.js";

/** The attribute in which the query API reports warnings about a span. */
const WARNINGS_KEY = "@jaeger@warnings";

/**
 * @typedef {object} DetailProps Inputs of the panel; the promises resolve after it is first rendered.
 * @property {Trace} trace
 * @property {Span} span
 * @property {string} colour
 * @property {Promise<CriticalPath>} path
 * @property {Promise<Link[]>} links Links between this trace and others.
 * @property {Promise<Contents>} contents
 * @property {Promise<Logs>} logs The span's log records.
 *
 * @typedef {{onClose: () => void, onSelect: (spanId: string) => void}} Listener
 */

const NO_DURATION_NOTE = "instantaneous, or sent without an end time";

/** @type {Record<string, string>} */
const STATE_NOTES = {
  running: "still running",
  abandoned: "at its last report; its process may have died",
  unfinished: "sent without an end time",
};

/**
 * @param {DetailProps} props
 * @param {Listener} listener
 */
export function spanDetail(props, listener) {
  const { trace, span, colour } = props;
  const close = h(
    "button",
    { type: "button", class: "close", "aria-label": "Close details", onclick: listener.onClose },
    "×",
  );
  const rest = h(
    "div",
    { "aria-busy": "true" },
    h("p", { class: "aside" }, "Loading attributes and events…"),
  );
  const logs = h("div");
  props.logs.then(
    (response) => logs.replaceChildren(...logsPart(trace, span, response)),
    () => {},
  );
  props.contents
    .then((contents) =>
      rest.replaceChildren(...contentsParts(trace, span, contents, logs, listener.onSelect)),
    )
    .catch((error) =>
      rest.replaceChildren(
        h("p", { class: "field-error" }, `Failed to load span details: ${error.message}`),
      ),
    )
    .finally(() => rest.removeAttribute("aria-busy"));
  const linkedFrom = h("div");
  props.links.then(
    (links) => linkedFrom.replaceChildren(...linksTo(span, links)),
    () => {},
  );
  return h(
    "aside",
    {
      class: `detail ${colour}`,
      "data-testid": "span-detail",
      "data-span-id": span.spanId,
      "aria-label": "Span details",
    },
    h(
      "header",
      {},
      h("h2", {}, h("i", { class: "stripe" }), longText(span.name, "unnamed")),
      close,
    ),
    facts(props, listener.onSelect),
    rest,
    linkedFrom,
  );
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {Contents} contents
 * @param {Node} logs
 * @param {(spanId: string) => void} onSelect
 * @returns {Node[]}
 */
function contentsParts(trace, span, { raw, resource, scope, profile, messages }, logs, onSelect) {
  const { links = [] } = raw;
  const events = (raw.events ?? []).filter((event) => !profile || event.name !== PROFILE_EVENT);
  const attributes = (raw.attributes ?? []).filter((kv) => kv.key !== WARNINGS_KEY);
  const origin = [
    processLine(resource),
    `${scope.name ?? ""} ${scope.version ?? ""}`.trim(),
  ].filter(Boolean);
  const parts = [
    reporter(resource),
    errors(span, raw),
    ...warnings(raw),
    profile ? profileSection(profile, span.state === "running") : null,
    messages ? messageSection(messages) : null,
    logs,
    section("Attributes", attributeTable(attributes), attributes.length),
    section(
      "Events",
      batchedList(events, (event) => eventItem(trace, span, event)),
      events.length,
    ),
    section(
      "Links",
      batchedList(links, (link) => linkItem(trace, link, onSelect)),
      links.length,
    ),
    section(
      "Resource",
      h(
        "div",
        {},
        h("p", { class: "aside" }, untrustedText(origin.join(" · "), "", "")),
        attributeTable(resource),
      ),
      resource.length,
    ),
    dropped(raw),
  ];
  return parts.filter((part) => part !== null);
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {Logs} response
 */
function logsPart(trace, span, { logs, nextPageToken }) {
  const startNs = rawStartNs(trace, span);
  const time = (/** @type {Log} */ log) =>
    signedDuration(Number(nanos(log.timeUnixNano) - startNs));
  const list = logList(logs, { time, hasService: false, link: () => false });
  const all = h(
    "a",
    { href: `/trace/${trace.traceId}?view=logs`, "data-nav": true },
    nextPageToken ? "More in trace logs" : "View trace logs",
  );
  const part = section("Logs", h("div", { class: "span-logs" }, list, all), logs.length);
  return part ? [part] : [];
}

/**
 * @param {DetailProps} props
 * @param {(spanId: string) => void} onSelect
 */
function facts({ trace, span, path }, onSelect) {
  const list = h("dl", { class: "facts" });
  const add = (/** @type {string} */ term, /** @type {(Node | string)[]} */ ...value) =>
    list.append(h("dt", {}, term), h("dd", {}, ...value));
  add("Service", untrustedText(span.service));
  add("Kind", span.kind);
  const status = span.isUnmarked ? "Failed, without an error status" : span.status;
  add("Status", h("span", { class: span.status === "ERROR" ? "mark error" : "" }, status));
  add(
    "Start",
    `+${duration(span.offsetNs)}`,
    h("small", {}, dateTime(trace.startNs + BigInt(span.offsetNs))),
  );
  if (queueWaitNs(span)) add("Queue wait", duration(queueWaitNs(span)));
  if (span.clockOffsetNs) add("Clock skew", clockText(trace, span));
  add(
    span.state in STATE_NOTES ? "Elapsed" : "Duration",
    h("span", { class: "elapsed" }, elapsedText(span)),
    h("small", {}, STATE_NOTES[span.state] ?? (span.durationNs ? "" : NO_DURATION_NOTE)),
  );
  if (span.children.length && !span.state)
    add("Self time", duration(span.selfNs), h("small", {}, "excluding children"));
  const preceding = list.lastElementChild;
  // The path loads after the first paint, so possibly after these details.
  path.then(
    (segments) => {
      const ns = lengthNs(segments.get(span));
      if (ns && !span.state)
        preceding?.after(
          h("dt", {}, "Critical path"),
          h(
            "dd",
            {},
            duration(ns),
            h("small", {}, percent(ns / (segments.summary?.pathDuration ?? ns))),
          ),
        );
    },
    () => {},
  );
  add("Span ID", h("span", { class: "mono" }, span.spanId), copyButton(span.spanId, "span ID"));
  if (span.parentSpanId) add("Parent", parentLink(trace, span.parentSpanId, onSelect));
  return list;
}

/**
 * @param {Trace} trace
 * @param {Span} span
 */
function clockText(trace, span) {
  const off = `${duration(Math.abs(span.clockOffsetNs))} ${span.clockOffsetNs > 0 ? "behind" : "ahead"}`;
  return `${off}${trace.isUnadjusted ? " (not adjusted)" : " (adjusted)"}`;
}

/**
 * Render the origin of a span that another peer returned to the requester.
 *
 * @param {KeyValue[]} resource
 */
function reporter(resource) {
  const peerId = attribute(resource, "zerostate.reported.by");
  if (!peerId) return null;
  const offsetNs = Number(attribute(resource, "zerostate.reported.clock_offset_ns") ?? 0);
  const clock = offsetNs
    ? ` Its clock is ${duration(Math.abs(offsetNs))} ${offsetNs > 0 ? "ahead" : "behind"}; timestamps are corrected.`
    : "";
  return h(
    "p",
    { class: "aside", "data-testid": "reported-by" },
    "Reported by ",
    untrustedText(peerId, "mono"),
    `, as a signed claim.${clock}`,
  );
}

/** @param {KeyValue[]} resource */
function processLine(resource) {
  const pid = attribute(resource, "process.pid");
  const parts = [
    pid && `pid ${pid}`,
    attribute(resource, "host.name"),
    attribute(resource, "service.instance.id"),
  ];
  return parts.filter(Boolean).join(" · ");
}

/**
 * @param {Trace} trace
 * @param {string} parentId
 * @param {(spanId: string) => void} onSelect
 */
function parentLink(trace, parentId, onSelect) {
  const parent = trace.bySpanId.get(parentId);
  if (!parent) {
    const top = trace.roots.find((root) => root.spanId === parentId);
    const absence = top?.type === "missing" ? top.absence : "missing";
    return h("span", { class: "absent" }, h("span", { class: "mono" }, parentId), ` (${absence})`);
  }
  const button = h("button", { type: "button", class: "link", onclick: () => onSelect(parentId) });
  button.append(untrustedName(parent.name));
  return button;
}

/**
 * Render the error status and all recorded exceptions.
 *
 * @param {Span} span
 * @param {OtlpSpan} raw
 */
function errors(span, raw) {
  const exceptions = (raw.events ?? [])
    .filter((event) => event.name === "exception")
    .slice(0, MAX_ITEMS);
  if (span.status !== "ERROR" && !exceptions.length) return null;
  const type = attribute(raw.attributes, "error.type");
  return h(
    "section",
    { class: "errors", "aria-label": "Errors" },
    h("h3", {}, "Error", type && h("code", {}, untrustedText(type))),
    raw.status?.message && h("p", { class: "error-message" }, longText(raw.status.message)),
    ...exceptions.map((event) => exceptionItem(event.attributes ?? [])),
  );
}

/** @param {OtlpSpan} raw */
function warnings(raw) {
  const values =
    raw.attributes?.find((kv) => kv.key === WARNINGS_KEY)?.value?.arrayValue?.values ?? [];
  return values.map((value) => h("p", { class: "warning" }, longText(displayValue(value).text)));
}

/** @param {KeyValue[]} attributes */
function exceptionItem(attributes) {
  const stack = attribute(attributes, "exception.stacktrace");
  const type = attribute(attributes, "exception.type") ?? "";
  // Node.js records the numeric code of a DOMException as its type.
  const name = /^-?\d+$/.test(type) && /^[\w$.]+(?=:)/.exec(stack ?? "")?.[0];
  return h(
    "div",
    { class: "exception" },
    h(
      "p",
      {},
      h("code", {}, untrustedText(name || type || "exception")),
      " ",
      longText(attribute(attributes, "exception.message") ?? "", "no message"),
    ),
    stack && stackTrace(stack),
  );
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {OtlpEvent} event
 */
function eventItem(trace, span, event) {
  const sinceSpan = Number(nanos(event.timeUnixNano) - rawStartNs(trace, span));
  // The section on errors has the stack trace.
  const attributes = (event.attributes ?? []).filter(
    (kv) => event.name !== "exception" || kv.key !== "exception.stacktrace",
  );
  const title = `${duration(sinceSpan + span.offsetNs)} after trace start`;
  return h(
    "li",
    { class: "event" },
    h(
      "p",
      {},
      h("span", { class: "mono offset", title }, signedDuration(sinceSpan)),
      " ",
      untrustedText(event.name ?? "", "event-name"),
    ),
    attributes.length ? attributeTable(attributes) : null,
  );
}

/**
 * @param {Trace} trace
 * @param {{traceId: string, spanId: string, attributes?: KeyValue[]}} link
 * @param {(spanId: string) => void} onSelect
 */
function linkItem(trace, link, onSelect) {
  const isSameTrace = link.traceId === trace.traceId;
  const target = isSameTrace && trace.bySpanId.get(link.spanId);
  const href = `/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}`;
  const label = target
    ? untrustedName(target.name)
    : `trace ${shortId(link.traceId)} · span ${link.spanId}`;
  const go = isSameTrace
    ? h(
        "button",
        { type: "button", class: "link", onclick: () => onSelect(link.spanId) },
        label,
        " (this trace)",
      )
    : h("a", { href, "data-nav": true, class: "mono" }, label);
  return h(
    "li",
    { class: "span-link" },
    go,
    link.attributes?.length ? attributeTable(link.attributes) : null,
  );
}

/**
 * @param {Span} span
 * @param {Link[]} links
 */
function linksTo(span, links) {
  const incoming = links.filter(
    (link) => link.direction === "in" && link.ownSpanIds?.includes(span.storedId),
  );
  const item = (/** @type {Link} */ link) => {
    const href = `/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}`;
    const name = link.rootServiceName
      ? untrustedName(link.title ?? link.rootOperationName)
      : `trace ${shortId(link.traceId)}`;
    return h(
      "li",
      { class: "span-link" },
      h("a", { href, "data-nav": true }, name),
      " ",
      untrustedText(link.rootServiceName, "aside", ""),
    );
  };
  const part = section("Linked from", batchedList(incoming, item), incoming.length);
  return part ? [part] : [];
}

/** @param {OtlpSpan} raw */
function dropped(raw) {
  const {
    droppedAttributesCount: a = 0,
    droppedEventsCount: e = 0,
    droppedLinksCount: l = 0,
  } = raw;
  if (!a && !e && !l) return null;
  const text = `Dropped by SDK limits: ${plural(a, "attribute")}, ${plural(e, "event")}, ${plural(l, "link")}.`;
  return h("p", { class: "dropped" }, text);
}
