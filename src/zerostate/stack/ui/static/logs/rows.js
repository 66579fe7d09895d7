// @ts-check
// Expandable log record rows.

/** @import { Page } from "../base/page.js" */
/** @import { Log } from "./params.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, outside } from "../base/dom.js";
import { cut, dateTime, shortId, visible } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { failure } from "../base/page.js";
import { address } from "../base/timerange.js";
import { attributeTable, longText, section } from "../base/values.js";
import { said, saidInShort, severity } from "./params.js";

/** Message length limit for a collapsed row. */
const MAX_LINE_CHARS = 400;

/**
 * @typedef {{logs: Log[], nextPageToken?: string, partial?: boolean}} Answer
 *
 * @typedef {object} Told
 * @property {(log: Log) => string} [time] Formats the timestamp; defaults to date and time.
 * @property {boolean} [hasService] Whether to show the service column.
 * @property {(log: Log) => Node | false} [link] Renders the row's link; defaults to its span.
 */

/**
 * Render a page of results with a "Load more" button.
 *
 * @param {Page} page
 * @param {Record<string, string>} params Query parameters of the request.
 * @param {Answer} answer
 * @param {Told} [told]
 * @returns {Node[]}
 */
export function logPages(page, params, answer, told) {
  const list = logList(answer.logs, told);
  const rest = h("div", { class: "more-logs" });
  const offer = (/** @type {Answer} */ { nextPageToken, partial }) => {
    const late = partial && h("p", { class: "hint" }, "Search timed out; results may be incomplete. Narrow the time range.");
    rest.replaceChildren(...(late ? [late] : []));
    if (!nextPageToken) return;
    const button = h("button", { type: "button" }, "Load more");
    button.addEventListener("click", async () => {
      button.disabled = true;
      try {
        const next = await getJson(address("/api/zs/logs", { ...params, pageToken: nextPageToken }), page.signal);
        list.append(...logList(next.logs, told).children);
        offer(next);
      } catch (error) {
        if (!page.signal.aborted) rest.replaceChildren(failure(error, page));
      }
    });
    rest.append(button);
  };
  offer(answer);
  return [list, rest];
}

/**
 * @param {Log[]} logs
 * @param {Told} [told]
 */
export function logList(logs, told = {}) {
  return h("ol", { class: "logs" }, ...logs.map((log) => logItem(log, told)));
}

/**
 * @param {Log} log
 * @param {Told} told
 */
function logItem(log, { time, hasService = true, link = spanLink }) {
  const { label, mark } = severity(log);
  const atNs = nanos(log.timeUnixNano);
  const text = saidInShort(log);
  const all = h("div", { class: "log-all" });
  const details = h(
    "details",
    {},
    h(
      "summary",
      {},
      h("time", { class: "mono", title: dateTime(atNs) }, time ? time(log) : dateTime(atNs)),
      h("span", { class: "log-severity" }, label && h("span", { class: `mark ${mark}` }, cut(label, 12))),
      hasService && outside(log.service, "log-service"),
      text ? h("bdi", { class: "log-text" }, cut(visible(text), MAX_LINE_CHARS)) : h("span", { class: "nothing" }, "empty message"),
    ),
    all,
  );
  details.addEventListener("toggle", () => {
    if (details.open && !all.childElementCount) all.append(...everything(log));
  });
  return h("li", { class: `log ${mark}`, "data-testid": "log" }, details, link(log));
}

/** @param {Log} log */
function spanLink({ traceId, spanId }) {
  if (!traceId) return false;
  const href = `/trace/${traceId}${spanId ? `?span=${spanId}` : ""}`;
  return h("a", { href, "data-nav": true, class: "log-trace" }, "Trace ", h("span", { class: "mono" }, shortId(traceId)));
}

/**
 * @param {Log} log
 * @returns {Node[]}
 */
function everything(log) {
  const { attributes, resource, scope, traceId, spanId, droppedAttributesCount } = log;
  const text = said(log);
  const ids = [["Trace ID", traceId], ["Span ID", spanId], ["Event", log.eventName], ["Severity", log.severityText], ["Scope", `${scope.name ?? ""} ${scope.version ?? ""}`.trim()]];
  const facts = ids.flatMap(([name, value]) => (value ? [h("dt", {}, name), h("dd", {}, outside(value))] : []));
  const parts = [
    h("p", { class: "log-body" }, longText(text), text ? copyButton(text, "message") : false),
    section("Attributes", attributeTable(attributes), attributes.length),
    section("Resource", attributeTable(resource.attributes), resource.attributes.length),
    facts.length ? h("dl", { class: "facts" }, ...facts) : null,
    droppedAttributesCount ? h("p", { class: "hint" }, `Attributes dropped by the SDK: ${droppedAttributesCount}`) : null,
  ];
  return parts.filter((part) => part !== null);
}
