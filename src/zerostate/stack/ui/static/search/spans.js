// @ts-check
// Span results table, with a column for each attribute in the query.

/** @import { KeyValue } from "../../responses.js" */
/** @import { SpanResult } from "./api.js" */
/** @import { Point } from "./scatter.js" */
/** @import { Colour } from "./traces.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { dateTime, duration } from "../base/format.js";
import { attribute, nanos, statusName } from "../base/otlp.js";
import { SERVICE } from "./conditions.js";
import { significantTokens, unquoted } from "./tokens.js";
import { meter, startLabel } from "./traces.js";

/** Maximum number of attribute columns. */
const MAX_COLUMNS = 4;

export const SPAN_ORDERS = [{ name: "longest", label: "Longest", size: spanLengthNs }];

/** @param {SpanResult} result */
export function spanLengthNs({ span }) {
  return Math.max(0, Number(nanos(span.endTimeUnixNano) - nanos(span.startTimeUnixNano)));
}

/** @param {SpanResult} result */
const spanUrl = ({ span }) =>
  `/trace/${encodeURIComponent(span.traceId ?? "")}?span=${encodeURIComponent(span.spanId)}`;

/**
 * @param {SpanResult} result
 * @returns {Point}
 */
export function spanPoint(result) {
  return {
    href: spanUrl(result),
    atMs: Number(nanos(result.span.startTimeUnixNano) / 1000n) / 1000,
    durationNs: spanLengthNs(result),
    service: result.service,
    name: result.span.name ?? "",
    isError: statusName(result.span.status) === "ERROR",
  };
}

/**
 * Return the attributes that a query references.
 *
 * @param {string} query
 * @returns {string[]} Field names in TraceQL syntax.
 */
export function queriedFields(query) {
  const names = significantTokens(query).flatMap(({ kind, text }) =>
    kind === "attribute" && text !== SERVICE ? [text] : [],
  );
  return [...new Set(names)].slice(0, MAX_COLUMNS);
}

/**
 * @param {SpanResult} result
 * @param {string} field
 * @returns {string | null}
 */
export function valueOf({ span, resource }, field) {
  const dot = field.indexOf(".");
  const [scope, rest] = [field.slice(0, dot), field.slice(dot + 1)];
  const name = rest.startsWith('"') ? (unquoted(rest) ?? rest) : rest;
  /** @type {Record<string, KeyValue[][]>} */
  const scopes = {
    "": [span.attributes ?? [], resource],
    span: [span.attributes ?? []],
    resource: [resource],
    event: (span.events ?? []).map(({ attributes }) => attributes ?? []),
    link: (span.links ?? []).map(({ attributes }) => attributes ?? []),
  };
  for (const candidates of scopes[scope] ?? []) {
    const value = attribute(candidates, name);
    if (value !== null) return value;
  }
  return null;
}

/** @param {string[]} fields Attribute columns. */
export function spanTable(fields) {
  const body = h("tbody");
  const head = h(
    "tr",
    {},
    h("th", { scope: "col" }, "Span"),
    h("th", { scope: "col", class: "n" }, "Duration"),
    h("th", { scope: "col" }, "Service"),
    ...fields.map((name) => h("th", { scope: "col" }, untrustedText(name, "mono"))),
    h("th", { scope: "col", class: "n" }, "Start"),
  );
  const table = h("table", { class: "data spans" }, h("thead", {}, head), body);
  return {
    element: h(
      "div",
      { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Spans" },
      table,
    ),
    body,
  };
}

/**
 * @param {SpanResult[]} spans
 * @param {string[]} fields
 * @param {Colour} colour
 * @param {number} longestNs
 */
export function spanRows(spans, fields, colour, longestNs) {
  return spans.map((result) => {
    const { span, service } = result;
    const start = nanos(span.startTimeUnixNano);
    const isError = statusName(span.status) === "ERROR";
    return h(
      "tr",
      { "data-testid": "found-span", "data-span-id": span.spanId },
      h(
        "th",
        { scope: "row" },
        h("a", { href: spanUrl(result), "data-nav": true }, untrustedName(span.name ?? "")),
        isError && h("span", { class: "mark error" }, "error"),
      ),
      h(
        "td",
        { class: "n" },
        duration(spanLengthNs(result)),
        meter(spanLengthNs(result), longestNs),
      ),
      h(
        "td",
        {},
        h(
          "span",
          { class: `service-name ${colour(service)}` },
          h("i", { class: "dot" }),
          untrustedText(service),
        ),
      ),
      ...fields.map((field) => h("td", {}, fieldValue(result, field))),
      h("td", { class: "n", title: dateTime(start) }, startLabel(start, Date.now())),
    );
  });
}

/**
 * @param {SpanResult} result
 * @param {string} field
 */
function fieldValue(result, field) {
  const value = valueOf(result, field);
  return value === null ? h("span", { class: "nothing" }, "–") : untrustedText(value, "", "empty");
}
