// @ts-check
// The requests that an incident affected.

/** @import { AffectedOperation, Comparison, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { number, plural } from "../base/format.js";
import { asyncSection, card } from "../base/page.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { differences } from "../services/differences.js";
import { inexactNote, traceLink } from "../services/figure_links.js";
import { spansWith } from "../services/span_filters.js";
import { countedAs, rangeAround } from "./model.js";

/** Above this share of affected requests, the rest is a poor baseline, so those of `BASELINE_MS` earlier count as healthy too. */
const MAX_AFFECTED_RATIO = 0.75;
const BASELINE_MS = 300_000;

/** A weaker difference between attributes explains nothing. */
const MIN_SCORE = 0.2;

/** @param {Incident} incident A request starts shortly before the step in which it suffers. */
const during = (incident) => rangeAround(incident, 1000);

/** The other rows of each part are shown on request, so that the example traces stay within reach. */
const MAX_UNFOLDED = 4;

/** With a longer query, the link would exceed the usual limit of a proxy for a URL. */
const MAX_QUERY_CHARS = 6000;

/** What each part of the table counts, in the order of the parts. */
const PARTS = {
  "User requests": "each counted once; unaffected operations are omitted",
  "Internal attempts": "between services, including retries",
  "Health checks": "",
};

/**
 * @param {AffectedOperation} row
 * @param {string} traceql
 */
function affectedUrl({ entry, affected, traces }, traceql) {
  return buildUrl("/search", {
    traceql,
    // The trace of a failed attempt may also have one that succeeded.
    show: entry ? "spans" : undefined,
    limit: 2 * affected,
    ...(traces &&
      rangeParams({
        startMs: traces.startUnixSeconds * 1000,
        endMs: traces.endUnixSeconds * 1000,
        lookback: "",
      })),
  });
}

/**
 * Render a link to the user requests that an incident affected, if one search can find them.
 *
 * @param {Incident} incident
 */
export function impactLink({ operations, omittedOperations, spansExpired }) {
  const rows = operations.filter((row) => countedAs(row) === "User requests" && row.affected);
  const queries = rows.flatMap(({ traces }) => traces?.all ?? []);
  const query = queries.length > 1 ? `(${queries.join(") || (")})` : queries[0];
  if (spansExpired || !query || query.length > MAX_QUERY_CHARS) return null;
  const affected = rows.reduce((sum, row) => sum + row.affected, 0);
  // Only a query that lists ids may have a wide range.
  const startOf = (/** @type {AffectedOperation} */ row) => row.traces?.startUnixSeconds ?? 0;
  const narrowest = rows.reduce((best, row) => (startOf(row) > startOf(best) ? row : best));
  const href = affectedUrl({ ...narrowest, affected }, query);
  const text = omittedOperations
    ? "View some of the affected requests"
    : "View the affected requests";
  return h("p", {}, h("a", { href, "data-nav": true }, text));
}

/**
 * @param {AffectedOperation} row
 * @param {boolean} isEstimate
 */
function operationRow(row, isEstimate) {
  const { service, operation, affected, failed, requests } = row;
  const count = (/** @type {number} */ value) =>
    `${isEstimate && value ? "≈ " : ""}${number(value)}`;
  const urlOf = (/** @type {string} */ traceql) => affectedUrl(row, traceql);
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, untrustedName(operation), " ", untrustedText(service, "hint")),
    h(
      "td",
      { class: "n affected" },
      traceLink(`${count(affected)} of ${count(requests)}`, row, "all", urlOf),
    ),
    h("td", { class: "n failed" }, traceLink(count(failed), row, "failed", urlOf)),
  );
}

/** @param {Incident} incident */
export function operationCard({ operations, omittedOperations, estimated, outcome = "failed" }) {
  if (!operations.length) return h("div");
  /** @type {HTMLElement[]} */
  const folded = [];
  const parts = Object.entries(PARTS).map(([title, meaning]) => {
    const rows = operations
      .filter((row) => countedAs(row) === title)
      .map((row) => operationRow(row, estimated));
    folded.push(...rows.slice(MAX_UNFOLDED));
    const heading = h(
      "th",
      { scope: "rowgroup", colspan: 3 },
      h("strong", {}, title),
      " ",
      h("span", { class: "hint" }, meaning),
    );
    return rows.length > 0 && h("tbody", {}, h("tr", {}, heading), ...rows);
  });
  for (const row of folded) row.hidden = true;
  const unfold = () => {
    for (const row of folded) row.hidden = false;
    more.remove();
  };
  const label = `Show ${plural(folded.length, "more operation")}`;
  const more = h("button", { type: "button", onclick: unfold }, label);
  const heads = ["Operation", "Affected", outcome[0].toUpperCase() + outcome.slice(1)].map(
    (title, at) => h("th", { scope: "col", class: at > 0 && "n" }, title),
  );
  return card(
    "Affected operations",
    null,
    h(
      "div",
      { class: "scroll incident-operations", tabindex: 0 },
      h("table", { class: "data" }, h("thead", {}, h("tr", {}, ...heads)), ...parts),
    ),
    folded.length > 0 && more,
    omittedOperations
      ? h("p", { class: "hint" }, `${plural(omittedOperations, "other operation")} not listed.`)
      : null,
    ...inexactNote(operations),
  );
}

/**
 * Compare the affected requests of the operation nearest to the cause with its healthy ones.
 *
 * @param {Page} page
 * @param {Incident} incident
 */
export function comparisonCard(page, incident) {
  const { operations, series } = incident;
  if (incident.spansExpired)
    return h(
      "p",
      { class: "incident-notice" },
      "The spans of this incident have expired, so its requests can no longer be opened or compared.",
    );
  const candidates = operations.filter(({ traces }) => traces?.selection);
  const chosen =
    candidates.find(
      ({ service, operation }) => service === series.service && operation === series.operation,
    ) ?? candidates[0];
  if (!chosen?.traces?.selection) return "";
  const { condition, selection: affected } = chosen.traces;
  const times = during(incident);
  const earlierMs = chosen.affected > MAX_AFFECTED_RATIO * chosen.requests ? BASELINE_MS : 0;
  const [start, selectionStart, end] = [times.startMs - earlierMs, times.startMs, times.endMs].map(
    (ms) => new Date(ms).toISOString(),
  );
  const params = {
    q: spansWith(condition),
    selection: spansWith(affected),
    start,
    end,
    selectionStart,
    selectionEnd: end,
  };
  /** @param {Comparison} comparison Its own summary and causes would compete with the incident's. */
  const draw = ({ attributes, selection, baseline, estimated }) => [
    h(
      "p",
      { class: "hint" },
      untrustedName(chosen.operation),
      " in ",
      untrustedText(chosen.service),
      earlierMs ? ", from 5 minutes before the incident" : "",
      ". Only the request spans are compared; a reason may also come from a flag or another span.",
    ),
    differences(
      {
        titles: ["Affected", "Healthy"],
        sets: ["affected requests", "healthy ones"],
        conditions: [affected],
        times,
        params,
      },
      {
        attributes,
        selection,
        baseline,
        estimated,
        causes: [],
      },
      [condition],
    ),
  ];
  return asyncSection(
    page,
    getJson(buildUrl("/api/zs/compare", params), page.signal),
    (/** @type {Comparison} */ result) => {
      const attributes = result.attributes.filter(
        ({ score, restatesSelection }) => score >= MIN_SCORE && !restatesSelection,
      );
      if (!attributes.length) return [];
      return [card("Affected and healthy requests", null, ...draw({ ...result, attributes }))];
    },
  );
}
