// @ts-check
// Span details panel.

/** @import { TraceLink } from "../base/api.js" */
/** @import { KeyValue, OtlpEvent, OtlpSpan } from "../base/otlp.js" */
/** @import { Answer } from "../logs/rows.js" */
/** @import { Log } from "../logs/params.js" */
/** @import { Contents } from "./api.js" */
/** @import { Span, Trace } from "./model.js" */
/** @import { Stretch } from "./path.js" */
import { copyButton, h, outside } from "../base/dom.js";
import { dateTime, duration, percent, plural, shortId, signed, visibleLines } from "../base/format.js";
import { attribute, nanos, readable } from "../base/otlp.js";
import { MAX_ITEMS, attributeTable, limited, longText, section } from "../base/values.js";
import { logList } from "../logs/rows.js";
import { sentStart } from "./model.js";
import { lengthNs } from "./path.js";
import { selfNs } from "./self_time.js";

/** The attribute in which the query API reports warnings about a span. */
const WARNINGS_KEY = "@jaeger@warnings";

/**
 * @typedef {object} Shown Inputs of the panel; the promises resolve after it is first rendered.
 * @property {Trace} trace
 * @property {Span} span
 * @property {string} colour
 * @property {Stretch[] | undefined} path The span's critical path segments.
 * @property {Promise<TraceLink[]>} links Links between this trace and others.
 * @property {Promise<Contents>} contents
 * @property {Promise<Answer>} logs The span's log records.
 *
 * @typedef {{onClose: () => void, onSelect: (spanId: string) => void}} Listener
 */

/**
 * @param {Shown} shown
 * @param {Listener} listener
 */
export function spanDetail(shown, listener) {
  const { trace, span, colour } = shown;
  const close = h("button", { type: "button", class: "close", "aria-label": "Close details", onclick: listener.onClose }, "×");
  const rest = h("div", { "aria-busy": "true" }, h("p", { class: "aside" }, "Loading attributes and events…"));
  const logs = h("div");
  shown.logs.then((answer) => logs.replaceChildren(...logsPart(trace, span, answer)), () => {});
  shown.contents
    .then((contents) => rest.replaceChildren(...contentsParts(trace, span, contents, logs, listener.onSelect)))
    .catch((error) => rest.replaceChildren(h("p", { class: "field-error" }, `Failed to load span details: ${error.message}`)))
    .finally(() => rest.removeAttribute("aria-busy"));
  const linkedFrom = h("div");
  shown.links.then((links) => linkedFrom.replaceChildren(...linksTo(span, links)), () => {});
  return h(
    "aside",
    { class: `detail ${colour}`, "data-testid": "span-detail", "data-span-id": span.spanId, "aria-label": "Span details" },
    h("header", {}, h("h2", {}, h("i", { class: "stripe" }), longText(span.name, "unnamed")), close),
    facts(shown, listener.onSelect),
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
function contentsParts(trace, span, { raw, resource, scope }, logs, onSelect) {
  const { events = [], links = [] } = raw;
  const attributes = (raw.attributes ?? []).filter((kv) => kv.key !== WARNINGS_KEY);
  const origin = [processLine(resource), `${scope.name ?? ""} ${scope.version ?? ""}`.trim()].filter(Boolean);
  const parts = [
    errors(span, raw),
    ...warnings(raw),
    logs,
    section("Attributes", attributeTable(attributes), attributes.length),
    section("Events", limited(events, (event) => eventItem(trace, span, event)), events.length),
    section("Links", limited(links, (link) => linkItem(trace, link, onSelect)), links.length),
    section("Resource", h("div", {}, h("p", { class: "aside" }, outside(origin.join(" · "), "", "")), attributeTable(resource)), resource.length),
    dropped(raw),
  ];
  return parts.filter((part) => part !== null);
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {Answer} answer
 */
function logsPart(trace, span, { logs, nextPageToken }) {
  const startNs = sentStart(trace, span);
  const time = (/** @type {Log} */ log) => signed(Number(nanos(log.timeUnixNano) - startNs));
  const list = logList(logs, { time, hasService: false, link: () => false });
  const all = h("a", { href: `/trace/${trace.traceId}?view=logs`, "data-nav": true }, nextPageToken ? "More in trace logs" : "View trace logs");
  const part = section("Logs", h("div", { class: "span-logs" }, list, all), logs.length);
  return part ? [part] : [];
}

/**
 * @param {Shown} shown
 * @param {(spanId: string) => void} onSelect
 */
function facts({ trace, span, path }, onSelect) {
  const list = h("dl", { class: "facts" });
  const add = (/** @type {string} */ term, /** @type {(Node | string)[]} */ ...value) =>
    list.append(h("dt", {}, term), h("dd", {}, ...value));
  add("Service", outside(span.service));
  add("Kind", span.kind);
  add("Status", h("span", { class: span.status === "ERROR" ? "mark error" : "" }, span.status));
  add("Start", `+${duration(span.offsetNs)}`, h("small", {}, dateTime(trace.startNs + BigInt(span.offsetNs))));
  if (span.clockOffsetNs) add("Clock skew", clockText(trace, span));
  add("Duration", duration(span.durationNs));
  if (span.children.length) add("Self time", duration(selfNs(span)), h("small", {}, "excluding children"));
  const onPathNs = lengthNs(path);
  if (onPathNs) add("Critical path", duration(onPathNs), h("small", {}, percent(onPathNs / trace.durationNs)));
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
  return `${off}${trace.isAsSent ? " (not adjusted)" : " (adjusted)"}`;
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
  if (!parent) return h("span", { class: "absent" }, h("span", { class: "mono" }, parentId), " (missing)");
  const button = h("button", { type: "button", class: "link", onclick: () => onSelect(parentId) });
  button.append(outside(parent.name));
  return button;
}

/**
 * Render the error status and all recorded exceptions.
 *
 * @param {Span} span
 * @param {OtlpSpan} raw
 */
function errors(span, raw) {
  const exceptions = (raw.events ?? []).filter((event) => event.name === "exception").slice(0, MAX_ITEMS);
  if (span.status !== "ERROR" && !exceptions.length) return null;
  const type = attribute(raw.attributes, "error.type");
  return h(
    "section",
    { class: "errors", "aria-label": "Errors" },
    h("h3", {}, "Error", type && h("code", {}, outside(type))),
    raw.status?.message && h("p", { class: "error-message" }, longText(raw.status.message)),
    ...exceptions.map((event) => exceptionItem(event.attributes ?? [])),
  );
}

/** @param {OtlpSpan} raw */
function warnings(raw) {
  const found = raw.attributes?.find((kv) => kv.key === WARNINGS_KEY)?.value?.arrayValue?.values ?? [];
  return found.map((value) => h("p", { class: "warning" }, longText(readable(value).text)));
}

/** @param {KeyValue[]} attributes */
function exceptionItem(attributes) {
  const stack = attribute(attributes, "exception.stacktrace");
  return h(
    "div",
    { class: "exception" },
    h("p", {}, h("code", {}, outside(attribute(attributes, "exception.type") || "exception")), " ",
      longText(attribute(attributes, "exception.message") ?? "", "no message")),
    stack && h("details", {}, h("summary", {}, "Stack trace"), h("pre", { tabindex: 0 }, visibleLines(stack))),
  );
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {OtlpEvent} event
 */
function eventItem(trace, span, event) {
  const sinceSpan = Number(nanos(event.timeUnixNano) - sentStart(trace, span));
  const title = `${duration(sinceSpan + span.offsetNs)} after trace start`;
  return h(
    "li",
    { class: "event" },
    h("p", {}, h("span", { class: "mono offset", title }, signed(sinceSpan)), " ",
      outside(event.name ?? "", "event-name")),
    event.attributes?.length ? attributeTable(event.attributes) : null,
  );
}

/**
 * @param {Trace} trace
 * @param {{traceId: string, spanId: string, attributes?: KeyValue[]}} link
 * @param {(spanId: string) => void} onSelect
 */
function linkItem(trace, link, onSelect) {
  const here = link.traceId === trace.traceId;
  const target = here && trace.bySpanId.get(link.spanId);
  const href = `/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}`;
  const label = target ? outside(target.name) : `trace ${shortId(link.traceId)} · span ${link.spanId}`;
  const go = here
    ? h("button", { type: "button", class: "link", onclick: () => onSelect(link.spanId) }, label, " (this trace)")
    : h("a", { href, "data-nav": true, class: "mono" }, label);
  return h("li", { class: "span-link" }, go, link.attributes?.length ? attributeTable(link.attributes) : null);
}

/**
 * @param {Span} span
 * @param {TraceLink[]} links
 */
function linksTo(span, links) {
  const found = links.filter((link) => link.direction === "in" && link.ownSpanIds.includes(span.storedId));
  const item = (/** @type {TraceLink} */ link) => {
    const href = `/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}`;
    const name = link.rootServiceName ? outside(link.rootOperationName) : `trace ${shortId(link.traceId)}`;
    return h("li", { class: "span-link" }, h("a", { href, "data-nav": true }, name), " ", outside(link.rootServiceName, "aside", ""));
  };
  const part = section("Linked from", limited(found, item), found.length);
  return part ? [part] : [];
}

/** @param {OtlpSpan} raw */
function dropped(raw) {
  const { droppedAttributesCount: a = 0, droppedEventsCount: e = 0, droppedLinksCount: l = 0 } = raw;
  if (!a && !e && !l) return null;
  const text = `Dropped by SDK limits: ${plural(a, "attribute")}, ${plural(e, "event")}, ${plural(l, "link")}.`;
  return h("p", { class: "dropped" }, text);
}
