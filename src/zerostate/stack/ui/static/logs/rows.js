// @ts-check
// Expandable log record rows.

/** @import { KeyValue, Log, Logs } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, untrustedText } from "../base/dom.js";
import { dateTime, escapeName, shortId, truncate } from "../base/format.js";
import { displayValue, nanos } from "../base/otlp.js";
import { errorNotice } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { attributeTable, longText, section } from "../base/values.js";
import { logMessage, logSummary, otherFields, severity } from "./params.js";

/** Message length limit for a collapsed row. */
const MAX_LINE_CHARS = 400;

/** Longer values are not offered as filters, which have to fit into a URL. */
const MAX_FILTER_CHARS = 500;

/** @type {WeakSet<Log>} The records that are expanded, and will be again after going back. */
const expanded = new WeakSet();

/**
 * @typedef {object} Filters Each returns the URL of the current search with one more filter.
 * @property {(name: string) => string} logger
 * @property {(key: string, value: string) => string} field
 */

/**
 * @typedef {object} RowOptions
 * @property {(log: Log) => string} [time] Formats the timestamp; defaults to date and time.
 * @property {boolean} [hasService] Whether to show the service column.
 * @property {(log: Log) => Node | false} [link] Renders the row's link; defaults to its span.
 * @property {Filters} [filters] Adds the logger to the row, and a filter link to each value.
 * @property {(log: Log, duplicate: number) => Node} [context] Renders the surrounding lines of a
 *   record, given the number of identical rows above it.
 */

/**
 * Render a page of results with a "Load more" button.
 *
 * @param {Page} page
 * @param {Record<string, string>} params Query parameters of the request.
 * @param {Logs} response Further pages are added to it.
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
        response.logs.push(...next.logs);
        response.nextPageToken = next.nextPageToken;
        response.partial ||= next.partial;
        renderFooter(response);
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
function logItem(log, { time, hasService = true, link = spanLink, filters, context }) {
  const { label, mark } = severity(log);
  const atNs = nanos(log.timeUnixNano);
  const [text, others] = [logSummary(log), otherFields(log)];
  const all = h("div", { class: "log-all" });
  const details = h(
    "details",
    { open: expanded.has(log) },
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
      filters && log.logger ? untrustedText(log.logger, "log-logger") : false,
      text
        ? h(
            "bdi",
            { class: "log-text" },
            oneLine(text),
            others && h("small", {}, ` ${oneLine(others)}`),
          )
        : h("span", { class: "nothing" }, "empty message"),
    ),
    all,
  );
  const item = h(
    "li",
    { class: `log ${mark}`, "data-testid": "log", "data-id": log.id },
    details,
    link(log),
  );
  details.addEventListener("toggle", () => {
    if (details.open) expanded.add(log);
    else expanded.delete(log);
    if (!details.open || all.childElementCount) return;
    const [body, ...parts] = logDetails(log, filters);
    all.append(body, ...(context ? [context(log, identicalAbove(item))] : []), ...parts);
  });
  return item;
}

/** @param {string} text */
const oneLine = (text) => truncate(escapeName(text), MAX_LINE_CHARS);

/** @param {HTMLElement} item */
function identicalAbove(item) {
  const rows = [...(item.parentElement?.children ?? [])];
  return rows.filter((row) => row.getAttribute("data-id") === item.dataset.id).indexOf(item);
}

/**
 * @param {string} href
 * @param {string} name What the link filters by.
 */
function filterLink(href, name) {
  const label = `Filter by ${escapeName(name)}`;
  return h("a", { href, "data-nav": true, class: "log-filter", "aria-label": label }, "Filter");
}

/**
 * @param {string} title
 * @param {KeyValue[]} attributes
 * @param {Filters} [filters]
 */
function valueSection(title, attributes, filters) {
  const action = (/** @type {KeyValue} */ { key, value }) => {
    const { type, text } = displayValue(value);
    const isScalar =
      type === "double" ? Number.isFinite(Number(text)) : ["string", "int", "bool"].includes(type);
    // The search form's input would drop a line break.
    const fits = (key + text).length <= MAX_FILTER_CHARS && !/[\r\n]/.test(key + text);
    return filters && isScalar && fits ? filterLink(filters.field(key, text), key) : false;
  };
  return section(title, attributeTable(attributes, action), attributes.length);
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
 * @param {Filters} [filters]
 * @returns {Node[]} The message, and then the other parts.
 */
function logDetails(log, filters) {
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
  if (log.logger) {
    const link = filters ? filterLink(filters.logger(log.logger), "this logger") : false;
    facts.unshift(h("dt", {}, "Logger"), h("dd", {}, link, untrustedText(log.logger)));
  }
  const fields = Object.entries(log.fields ?? {}).map(([key, stringValue]) => ({
    key,
    value: { stringValue },
  }));
  const parts = [
    h(
      "p",
      { class: text.trim().includes("\n") ? "log-body mono" : "log-body" },
      longText(text),
      text ? copyButton(text, "message") : false,
    ),
    valueSection("Fields", fields, filters),
    valueSection("Attributes", attributes, filters),
    valueSection("Resource", resource.attributes, filters),
    facts.length ? h("dl", { class: "facts" }, ...facts) : null,
    droppedAttributesCount
      ? h("p", { class: "hint" }, `Attributes dropped by the SDK: ${droppedAttributesCount}`)
      : null,
  ];
  return parts.filter((part) => part !== null);
}
