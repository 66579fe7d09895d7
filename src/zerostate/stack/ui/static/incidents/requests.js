// @ts-check
// The requests that an incident affected. It stores only their counts, so these are turned into queries.

/** @import { AffectedOperation, Comparison, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { number } from "../base/format.js";
import { asyncSection, card } from "../base/page.js";
import { ofService, quoted } from "../base/queries.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { differences } from "../services/differences.js";
import { spansWith } from "../services/span_filters.js";
import { rangeAround } from "./model.js";

/** @typedef {{all: string, affected: string, failed: string, isStored: boolean}} Conditions Empty if no span can match. */

const REJECTED =
  "(status = error || span.http.response.status_code >= 400 || span.http.status_code >= 400)";

/** Above this share of affected requests, the rest is a poor baseline, so those of `BASELINE_MS` earlier count as healthy too. */
const MAX_AFFECTED_RATIO = 0.75;
const BASELINE_MS = 300_000;

/** A weaker difference between attributes explains nothing. */
const MIN_SCORE = 0.2;

/** @param {Incident} incident A request starts shortly before the step in which it suffers. */
const during = (incident) => rangeAround(incident, 1000);

/**
 * Return the TraceQL conditions of an operation's requests. The slow ones are taken to be the longest.
 *
 * @param {Incident} incident
 * @param {AffectedOperation} counts
 * @param {AbortSignal} signal
 * @returns {Promise<Conditions>}
 */
export async function conditionsOf(incident, { service, operation, affected, failed }, signal) {
  /** @type {(query: string) => Promise<number>} */
  const measure = async (q) =>
    (
      await getJson(
        buildUrl("/tempo/api/metrics/query", { q, ...rangeParams(during(incident)) }),
        signal,
      )
    ).series?.[0]?.value ?? 0;
  // In an operation, a question mark replaces an ID.
  const pattern = operation.replace(/[\\.+*()[\]{}|^$]/g, "\\$&").replaceAll("?", ".*");
  const all = `${ofService(service, incident.environment)} && name ${operation.includes("?") ? `=~ ${quoted(pattern)}` : `= ${quoted(operation)}`} && kind != client`;
  const others = spansWith(all, failed > 0 && "status != error");
  const [total, remaining] = await Promise.all(
    [spansWith(all), others].map((spans) => measure(`${spans} | count_over_time()`)),
  );
  // A server span that rejects a request has no error status.
  const failure =
    !failed || !total ? "" : total - remaining < failed / 2 ? REJECTED : "status = error";
  // The span of a message that waited in a queue is like any other.
  const slow = incident.series.signal === "queue_wait" ? 0 : Math.min(affected - failed, remaining);
  const thresholdS =
    slow &&
    (await measure(
      `${others} | quantile_over_time(duration, ${(1 - (slow - 0.5) / remaining).toFixed(9)})`,
    ));
  const parts = [failure, thresholdS && `duration >= ${Math.round(thresholdS * 1e9)}ns`].filter(
    Boolean,
  );
  return {
    all,
    affected: parts.length > 1 ? `(${parts.join(" || ")})` : parts.join(""),
    failed: failure,
    isStored: total > 0,
  };
}

/**
 * @param {Incident} incident
 * @param {Conditions[]} conditions Those of each operation. Without them, the counts have no links.
 */
export function operationTable(incident, conditions) {
  const count = (/** @type {number} */ value) =>
    `${incident.estimated && value ? "≈ " : ""}${number(value)}`;
  const rows = incident.operations.map(({ service, operation, affected, failed, requests }, at) => {
    /** @type {(key: "affected" | "failed", text: string) => HTMLElement} */
    const cell = (key, text) => {
      const params = conditions[at]?.[key] && {
        traceql: spansWith(conditions[at].all, conditions[at][key]),
        show: "spans",
        limit: 2 * affected,
        ...rangeParams(during(incident)),
      };
      return h(
        "td",
        { class: `n ${key}` },
        params ? link(buildUrl("/search", params), text) : text,
      );
    };
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, untrustedName(operation), " ", untrustedText(service, "hint")),
      cell("affected", `${count(affected)} of ${count(requests)}`),
      cell("failed", count(failed)),
    );
  });
  const head = h(
    "tr",
    {},
    ...["Operation", "Affected", "Failed"].map((title, at) =>
      h("th", { scope: "col", class: at > 0 && "n" }, title),
    ),
  );
  return (
    rows.length > 0 &&
    h(
      "div",
      { class: "scroll incident-operations", tabindex: 0 },
      h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows)),
    )
  );
}

/**
 * Compare the affected requests of the operation nearest to the cause with its healthy ones.
 *
 * @param {Page} page
 * @param {Incident} incident
 * @param {Conditions[]} conditions
 */
export function comparisonCard(page, incident, conditions) {
  const { operations, series } = incident;
  if (conditions.length && !conditions.some(({ isStored }) => isStored))
    return h(
      "p",
      { class: "incident-notice" },
      "The spans of this incident have expired, so its requests can no longer be opened or compared.",
    );
  const candidates = conditions
    .map((own, at) => ({ own, ...operations[at] }))
    .filter(({ own }) => own.affected);
  const chosen =
    candidates.find(
      ({ service, operation }) => service === series.service && operation === series.operation,
    ) ?? candidates[0];
  if (!chosen) return "";
  const times = during(incident);
  const earlierMs = chosen.affected > MAX_AFFECTED_RATIO * chosen.requests ? BASELINE_MS : 0;
  const [start, selectionStart, end] = [times.startMs - earlierMs, times.startMs, times.endMs].map(
    (ms) => new Date(ms).toISOString(),
  );
  const params = {
    q: spansWith(chosen.own.all),
    selection: spansWith(chosen.own.affected),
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
        conditions: [chosen.own.affected],
        times,
        params,
      },
      {
        attributes: attributes.filter(
          ({ score, restatesSelection }) => score >= MIN_SCORE && !restatesSelection,
        ),
        selection,
        baseline,
        estimated,
        causes: [],
      },
      [chosen.own.all],
    ),
  ];
  return card(
    "Affected and healthy requests",
    null,
    asyncSection(page, getJson(buildUrl("/api/zs/compare", params), page.signal), draw),
  );
}
