// @ts-check
// Expandable log record rows.

/** @import { Log, Logs } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, untrustedText } from "../base/dom.js";
import { dateTime, escapeName, shortId, truncate } from "../base/format.js";
import { nanos } from "../base/otlp.js";
import { errorNotice } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { attributeTable, longText, section } from "../base/values.js";
import { logMessage, logSummary, severity } from "./params.js";

/** Message length limit for a collapsed row. */
const MAX_LINE_CHARS = 400;

/**
 * @typedef {object} RowOptions
 * @property {(log: Log) => string} [time] Formats the timestamp; defaults to date and time.
 * @property {boolean} [hasService] Whether to show the service column.
 * @property {(log: Log) => Node | false} [link] Renders the row's link; defaults to its span.
 */

/**
 * Render a page of results with a "Load more" button.
 *
 * @param {Page} page
 * @param {Record<string, string>} params Query parameters of the request.
 * @param {Logs} response
 * @param {RowOptions} [options]
 * @returns {Node[]}
 */
export function logPages(page, params, response, options) {
  const list = logList(response.logs, options);
  const rest = h("div", { class: "more-logs" });
  const renderFooter = (/** @type {Logs} */ { nextPageToken, partial }) => {
    const timeoutHint =
      partial &&
      h(
        "p",
        { class: "hint" },
        "Search timed out; results may be incomplete. Narrow the time range.",
      );
    rest.replaceChildren(...(timeoutHint ? [timeoutHint] : []));
    if (!nextPageToken) return;
    const button = h("button", { type: "button" }, "Load more");
    button.addEventListener("click", async () => {
      button.disabled = true;
      try {
        const next = await getJson(
          buildUrl("/api/zs/logs", { ...params, pageToken: nextPageToken }),
          page.signal,
        );
        list.append(...logList(next.logs, options).children);
        renderFooter(next);
      } catch (error) {
        if (!page.signal.aborted) rest.replaceChildren(errorNotice(error, page));
      }
    });
    rest.append(button);
  };
  renderFooter(response);
  return [list, rest];
}

/**
 * @param {Log[]} logs
 * @param {RowOptions} [options]
 */
export function logList(logs, options = {}) {
  return h("ol", { class: "logs" }, ...logs.map((log) => logItem(log, options)));
}

/**
 * @param {Log} log
 * @param {RowOptions} options
 */
function logItem(log, { time, hasService = true, link = spanLink }) {
  const { label, mark } = severity(log);
  const atNs = nanos(log.timeUnixNano);
  const text = logSummary(log);
  const all = h("div", { class: "log-all" });
  const details = h(
    "details",
    {},
    h(
      "summary",
      {},
      h("time", { class: "mono", title: dateTime(atNs) }, time ? time(log) : dateTime(atNs)),
      h(
        "span",
        { class: "log-severity" },
        label && h("span", { class: `mark ${mark}` }, truncate(label, 12)),
      ),
      hasService && untrustedText(log.service, "log-service"),
      text
        ? h("bdi", { class: "log-text" }, truncate(escapeName(text), MAX_LINE_CHARS))
        : h("span", { class: "nothing" }, "empty message"),
    ),
    all,
  );
  details.addEventListener("toggle", () => {
    if (details.open && !all.childElementCount) all.append(...logDetails(log));
  });
  return h("li", { class: `log ${mark}`, "data-testid": "log" }, details, link(log));
}

/** @param {Log} log */
function spanLink({ traceId, spanId }) {
  if (!traceId) return false;
  const href = `/trace/${traceId}${spanId ? `?span=${spanId}` : ""}`;
  return h(
    "a",
    { href, "data-nav": true, class: "log-trace" },
    "Trace ",
    h("span", { class: "mono" }, shortId(traceId)),
  );
}

/**
 * @param {Log} log
 * @returns {Node[]}
 */
function logDetails(log) {
  const { attributes, resource, scope, traceId, spanId, droppedAttributesCount } = log;
  const text = logMessage(log);
  const ids = [
    ["Template", log.message && log.body.stringValue],
    ["Trace ID", traceId],
    ["Span ID", spanId],
    ["Event", log.eventName],
    ["Severity", log.severityText],
    ["Scope", `${scope.name ?? ""} ${scope.version ?? ""}`.trim()],
  ];
  const facts = ids.flatMap(([name, value]) =>
    value ? [h("dt", {}, name), h("dd", {}, untrustedText(value))] : [],
  );
  const parts = [
    h(
      "p",
      { class: text.trim().includes("\n") ? "log-body mono" : "log-body" },
      longText(text),
      text ? copyButton(text, "message") : false,
    ),
    section("Attributes", attributeTable(attributes), attributes.length),
    section("Resource", attributeTable(resource.attributes), resource.attributes.length),
    facts.length ? h("dl", { class: "facts" }, ...facts) : null,
    droppedAttributesCount
      ? h("p", { class: "hint" }, `Attributes dropped by the SDK: ${droppedAttributesCount}`)
      : null,
  ];
  return parts.filter((part) => part !== null);
}
