// @ts-check
// Span results table, with a column for each attribute in the query.

/** @import { FoundSpan } from "./api.js" */
/** @import { Point } from "./scatter.js" */
/** @import { Colour } from "./traces.js" */
import { h, outside } from "../base/dom.js";
import { dateTime, duration } from "../base/format.js";
import { attribute, nanos, statusName } from "../base/otlp.js";
import { SERVICE } from "./conditions.js";
import { spoken, unquoted } from "./tokens.js";
import { began, meter } from "./traces.js";

/** Maximum number of attribute columns. */
const MAX_COLUMNS = 4;

export const SPAN_ORDERS = [{ name: "longest", label: "Longest", size: spanLengthNs }];

/** @param {FoundSpan} found */
export function spanLengthNs({ span }) {
  return Math.max(0, Number(nanos(span.endTimeUnixNano) - nanos(span.startTimeUnixNano)));
}

/** @param {FoundSpan} found */
const spanUrl = ({ span }) => `/trace/${encodeURIComponent(span.traceId ?? "")}?span=${encodeURIComponent(span.spanId)}`;

/**
 * @param {FoundSpan} found
 * @returns {Point}
 */
export function spanPoint(found) {
  return {
    href: spanUrl(found),
    atMs: Number(nanos(found.span.startTimeUnixNano) / 1000n) / 1000,
    durationNs: spanLengthNs(found),
    service: found.service,
    name: found.span.name ?? "",
    isError: statusName(found.span.status) === "ERROR",
  };
}

/**
 * Return the attributes that a query references.
 *
 * @param {string} query
 * @returns {string[]} Field names in TraceQL syntax.
 */
export function askedFields(query) {
  const names = spoken(query).flatMap(({ kind, text }) => (kind === "attribute" && text !== SERVICE ? [text] : []));
  return [...new Set(names)].slice(0, MAX_COLUMNS);
}

/**
 * @param {FoundSpan} found
 * @param {string} field
 * @returns {string | null}
 */
export function valueOf({ span, resource }, field) {
  const dot = field.indexOf(".");
  const [scope, rest] = [field.slice(0, dot), field.slice(dot + 1)];
  const name = rest.startsWith('"') ? (unquoted(rest) ?? rest) : rest;
  /** @type {Record<string, import("../base/otlp.js").KeyValue[][]>} */
  const places = {
    "": [span.attributes ?? [], resource],
    span: [span.attributes ?? []],
    resource: [resource],
    event: (span.events ?? []).map(({ attributes }) => attributes ?? []),
    link: (span.links ?? []).map(({ attributes }) => attributes ?? []),
  };
  for (const place of places[scope] ?? []) {
    const value = attribute(place, name);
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
    ...fields.map((name) => h("th", { scope: "col" }, outside(name, "mono"))),
    h("th", { scope: "col", class: "n" }, "Start"),
  );
  const table = h("table", { class: "data spans" }, h("thead", {}, head), body);
  return { element: h("div", { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Spans" }, table), body };
}

/**
 * @param {FoundSpan[]} spans
 * @param {string[]} fields
 * @param {Colour} colour
 * @param {number} longestNs
 */
export function spanRows(spans, fields, colour, longestNs) {
  return spans.map((found) => {
    const { span, service } = found;
    const start = nanos(span.startTimeUnixNano);
    const isError = statusName(span.status) === "ERROR";
    return h(
      "tr",
      { "data-testid": "found-span", "data-span-id": span.spanId },
      h("th", { scope: "row" }, h("a", { href: spanUrl(found), "data-nav": true }, outside(span.name ?? "")),
        isError && h("span", { class: "mark error" }, "error")),
      h("td", { class: "n" }, duration(spanLengthNs(found)), meter(spanLengthNs(found), longestNs)),
      h("td", {}, h("span", { class: `service-name ${colour(service)}` }, h("i", { class: "dot" }), outside(service))),
      ...fields.map((field) => h("td", {}, fieldValue(found, field))),
      h("td", { class: "n", title: dateTime(start) }, began(start, Date.now())),
    );
  });
}

/**
 * @param {FoundSpan} found
 * @param {string} field
 */
function fieldValue(found, field) {
  const value = valueOf(found, field);
  return value === null ? h("span", { class: "nothing" }, "–") : outside(value, "", "empty");
}
