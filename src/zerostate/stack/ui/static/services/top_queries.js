// @ts-check
// The statements that take the most time in a database.

/** @import { Graph } from "./api.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { number } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { ofEnvironment, quoted } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";
import { formatMicros, formatRatio } from "./format.js";
import { spansWith, tracesUrl } from "./queries.js";
import { sortedTable } from "./table.js";

/** Longer statements are linked by prefix, which keeps the query within the length limit of a URL. */
const MAX_LINKED_CHARS = 400;

/** @typedef {{field: string, text: string, calls: number, errors: number, totalUs: number}} Statement */

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {Graph} graph
 * @param {string} database The name of a node of the service map.
 */
export function topQueries(page, range, { calls, statementKeys = [] }, database) {
  // The fields that identify a statement, in order of precedence.
  const fields = [...statementKeys.map((key) => `span.${key}`), "name"];
  const edge = calls.find(({ server, connection }) => connection === "database" && server === database);
  const conditions = ["kind = client", edge?.condition, ofEnvironment(range.environment)];
  const [start, end] = [Math.floor(range.startMs / 1000), Math.ceil(range.endMs / 1000)];
  const responses = ["count_over_time()", "sum_over_time(duration)"].map((aggregate) =>
    getJson(buildUrl("/tempo/api/metrics/query", { q: `${spansWith(...conditions)} | ${aggregate} by (${fields.join(", ")}, status)`, start, end }), page.signal),
  );
  const link = (/** @type {Statement} */ { field, text }) => {
    const prefix = [...text].slice(0, MAX_LINKED_CHARS).join("");
    const condition = prefix === text ? `${field} = ${quoted(text)}` : `${field} =~ ${quoted(`(?s)${prefix.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}.*`)}`;
    return h("a", { href: tracesUrl(spansWith(...conditions, condition), range), "data-nav": true }, untrustedText(text.trim().replace(/\s+/g, " "), "mono"));
  };
  /** @type {(key: string, title: string, by: (row: Statement) => number, format: (value: number) => string) => import("./table.js").Column<Statement>} */
  const figure = (key, title, by, format) => ({ key, title, isNumber: true, by, cell: (row) => format(by(row)) });
  const table = asyncSection(page, Promise.all(responses), ([counts, durations]) => [
    sortedTable({
      label: "Top queries",
      param: "queries",
      first: "-total",
      noun: "statement",
      rows: statementsOf(fields, counts.series ?? [], durations.series ?? []),
      columns: [
        { key: "statement", title: "Statement", cell: link },
        figure("calls", "Calls", (row) => row.calls, (calls) => number(Math.round(calls))),
        figure("errors", "Errors", (row) => row.errors / row.calls, formatRatio),
        figure("mean", "Mean", (row) => row.totalUs / row.calls, formatMicros),
        figure("total", "Total time", (row) => row.totalUs, formatMicros),
      ],
    }),
    ...[counts, durations].filter(({ status }) => status === "PARTIAL").slice(0, 1).map(({ message }) => h("p", { class: "service-hint" }, `Partial results: ${message}.`)),
  ]);
  return h("section", { class: "card" }, h("h2", {}, "Top queries"), table);
}

/**
 * @param {string[]} fields
 * @param {any[]} counts Series of the Tempo API.
 * @param {any[]} durations
 * @returns {Statement[]}
 */
function statementsOf(fields, counts, durations) {
  /** @type {Map<string, Statement>} */
  const statements = new Map();
  const label = (/** @type {any} */ series, /** @type {string} */ field) => {
    const value = series.labels.find((/** @type {any} */ { key }) => key === field)?.value?.stringValue;
    return value === "nil" ? "" : (value ?? "");
  };
  const statementOf = (/** @type {any} */ series) => {
    const field = fields.find((name) => label(series, name)) ?? "name";
    const text = label(series, field);
    const statement = statements.get(`${field} ${text}`) ?? { field, text, calls: 0, errors: 0, totalUs: 0 };
    statements.set(`${field} ${text}`, statement);
    return statement;
  };
  for (const series of counts) {
    statementOf(series).calls += series.value ?? 0;
    if (label(series, "status") === "error") statementOf(series).errors += series.value ?? 0;
  }
  for (const series of durations) statementOf(series).totalUs += (series.value ?? 0) * 1e6;
  return [...statements.values()].filter(({ calls }) => calls > 0);
}
