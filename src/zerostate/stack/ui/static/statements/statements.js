// @ts-check
// Queries view: database statements, ranked by their total time.

/** @import { Gap, QueryEndpoint, RankedQueries, RankedQuery } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { duration, escapeName, number, plural } from "../base/format.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";
import { buildUrl, rangePicker } from "../base/timerange.js";
import { environmentPicker } from "../services/environment.js";
import { formatRatio } from "../services/format.js";
import { gapNote, getGaps, ofKinds } from "../services/gaps.js";
import { sortedTable } from "../services/table.js";
import { trend } from "../services/tables.js";
import { readView, viewParams, withParams } from "../services/urls.js";

const MAX_IN_CARD = 5;

/** The filter is applied once typing pauses for this long. */
const TYPING_PAUSE_MS = 250;

/** @typedef {{service?: string, database?: string, words?: string}} Filter */

/** @param {Page} page */
export function show(page) {
  setTitle("Queries");
  const params = page.url.searchParams;
  const range = readView(params);
  const filter = { service: params.get("service") ?? "", database: params.get("database") ?? "" };
  const subject = Object.values(filter).filter(Boolean).join(" in ");
  const filters = rangePicker(page, range);
  const input = h("input", {
    type: "search",
    class: "statement-filter",
    value: params.get("words") ?? "",
    placeholder: "Filter by statement or database",
    "aria-label": "Filter queries",
  });
  /** @type {Promise<Gap[]> | undefined} */
  let gaps;
  const load = () => {
    const { value: words } = input;
    return asyncSection(page, getQueries(page, range, { ...filter, words }), (result) => {
      if (!gaps) filters.prepend(...environmentPicker(page, result.environments));
      gaps ??= filter.database
        ? Promise.resolve([])
        : getGaps(page, range, filter.service, [gapKind(result)]);
      const content =
        words.trim() && !result.queries.length
          ? h("p", { class: "nothing" }, "No statement matches the filter.")
          : ranking(page, result, result.queries, gaps);
      return [h("section", { class: "card" }, content)];
    });
  };
  const results = h("div", {}, load());
  let timer = 0;
  input.addEventListener("input", () => {
    const url = withParams(new URL(location.href), { words: input.value });
    history.replaceState(history.state, "", withPrefix(url));
    // The pickers build their links from this URL.
    page.url.search = location.search;
    clearTimeout(timer);
    timer = setTimeout(
      () => page.signal.aborted || results.replaceChildren(load()),
      TYPING_PAUSE_MS,
    );
  });
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head" },
      h("h1", {}, "Queries", ...(subject ? [" of ", untrustedText(subject)] : [])),
      filters,
    ),
    input,
    results,
  );
}

/**
 * Render the most expensive statements of a service or a database.
 *
 * @param {Page} page
 * @param {TimeRange} range
 * @param {Filter} filter
 * @param {Promise<Gap[]>} [gaps] Those of the service.
 */
export function queriesCard(page, range, filter, gaps = Promise.resolve([])) {
  const link = h(
    "a",
    { href: buildUrl("/queries", { ...filter, ...viewParams(range) }), "data-nav": true },
    "All queries",
  );
  return card(
    "Queries",
    link,
    asyncSection(page, getQueries(page, range, filter), (result) => [
      ranking(page, result, result.queries.slice(0, MAX_IN_CARD), ofKinds(gaps, gapKind(result))),
    ]),
  );
}

/** @type {(page: Page, range: TimeRange, filter: Filter) => Promise<RankedQueries>} */
const getQueries = (page, { startMs, endMs, environment }, filter) =>
  getJson(
    buildUrl("/api/zs/queries", {
      start: Math.floor(startMs) * 1000,
      end: Math.ceil(endMs) * 1000,
      environment,
      ...filter,
    }),
    page.signal,
  );

/** @param {RankedQueries} result */
const gapKind = ({ queries, totalNano }) =>
  queries.length || totalNano ? "statements" : "queries";

/**
 * @param {Page} page
 * @param {RankedQueries} result
 * @param {RankedQuery[]} rows
 * @param {Promise<Gap[]>} gaps
 */
function ranking(page, { queryCount, totalNano, estimated, complete }, rows, gaps) {
  const notes = [
    rows.length
      ? `${number(rows.length)} of ${plural(queryCount, "statement")}, by total time.`
      : "No database queries in this time range.",
    estimated && "The figures are estimated from sampled spans.",
    !complete && "Part of the time range has not been counted yet.",
    rows.length &&
      rows.every(({ locations }) => !locations.length) &&
      "Their spans record no source lines (code.file.path).",
  ];
  const mark = estimated ? "~" : "";
  /** @type {(key: string, title: string, by: (row: RankedQuery) => number, format: (value: number) => string) => import("../services/table.js").Column<RankedQuery>} */
  const figure = (key, title, by, format) => ({
    key,
    title,
    isNumber: true,
    by,
    cell: (row) => format(by(row)),
  });
  const table = sortedTable({
    label: "Queries",
    param: "queries",
    first: "-total",
    noun: "statement",
    rows,
    columns: [
      { key: "statement", title: "Statement", cell: statement },
      {
        key: "database",
        title: "Database",
        by: ({ database }) => database,
        cell: databaseName,
      },
      figure(
        "total",
        "Total time",
        (row) => row.totalNano,
        (ns) => `${mark}${duration(ns)}`,
      ),
      figure("share", "Share", (row) => row.totalNano / (totalNano || 1), formatRatio),
      figure(
        "calls",
        "Calls",
        (row) => row.calls,
        (calls) => `${mark}${number(calls)}`,
      ),
      figure(
        "repeats",
        "Per request",
        (row) => (row.endpoints.some(({ operation }) => operation) ? row.callsPerRequest : 0),
        (calls) => (calls ? calls.toFixed(1) : "–"),
      ),
      figure("mean", "Mean", (row) => row.totalNano / row.calls, duration),
      figure("errors", "Errors", (row) => row.errors / row.calls, formatRatio),
      {
        key: "trend",
        title: "Time trend",
        cell: (row) => trend(row.trend, "Time per minute", duration),
      },
    ],
  });
  const summary = h("p", { class: "service-hint" }, notes.filter(Boolean).join(" "));
  return h(
    "div",
    { class: "statements" },
    ...(rows.length ? [summary, table, gapNote(page, gaps)] : [gapNote(page, gaps, summary)]),
  );
}

/** @param {RankedQuery} query Its database may be a URL, whose scheme is the system. */
function databaseName({ database }) {
  const [system, ...rest] = database.split("://");
  const address = rest.length > 0 && untrustedText(rest.join("://"), "statement-address");
  return h("span", {}, untrustedText(system), " ", address);
}

/** @param {RankedQuery} query */
function statement({ statement: text, endpoints, endpointCount, locations, traceId, spanId }) {
  /** @param {QueryEndpoint} endpoint */
  const name = ({ service, operation }) => [
    untrustedText(service),
    " ",
    untrustedName(operation, "", "outside requests"),
  ];
  return h(
    "div",
    {},
    h(
      "a",
      { href: `/trace/${traceId}?span=${spanId}`, "data-nav": true },
      untrustedName(text, "mono"),
    ),
    locations.length > 0 && h("p", {}, untrustedText(locations[0].location, "mono")),
    h(
      "details",
      { class: "service-hint" },
      h(
        "summary",
        {},
        ...name(endpoints[0]),
        endpointCount > 1 && ` and ${plural(endpointCount - 1, "more endpoint")}`,
      ),
      ...endpoints.map((each) =>
        h(
          "p",
          {},
          ...name(each),
          `: ${duration(each.totalNano)}, `,
          each.operation
            ? `${each.callsPerRequest.toFixed(1)} per request`
            : plural(each.calls, "call"),
        ),
      ),
      ...locations.map(({ location, calls }) =>
        h("p", {}, untrustedText(location, "mono"), `: ${plural(calls, "call")}`),
      ),
      h("p", {}, h("bdi", { class: "mono" }, escapeName(text))),
    ),
  );
}
