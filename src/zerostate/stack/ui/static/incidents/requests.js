// @ts-check
// The requests that an incident affected. It stores only their counts, so these are turned into queries.

/** @import { AffectedOperation, Comparison, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { number } from "../base/format.js";
import { asyncSection, card } from "../base/page.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { differences } from "../services/differences.js";
import {
  conditionsOf as scopeConditions,
  failedCondition,
  loadConditions,
  rejectedCondition,
  requestQuery,
  unionOf,
  withoutInnerFailures,
} from "../services/request_queries.js";
import { spansWith } from "../services/span_filters.js";
import { rangeAround } from "./model.js";

/**
 * @typedef {object} Conditions
 * @property {string} all The condition for the spans of an operation.
 * @property {string} selection The condition for the affected ones; empty if their own fields do not show it.
 * @property {string} affected A query; empty if no span can match.
 * @property {string} failed Likewise.
 * @property {boolean} isStored
 */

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
  const count = (/** @type {string} */ spans) => measure(`(${spans}) | count_over_time()`);
  await loadConditions(signal);
  const scope = { service, operation, environment: incident.environment };
  // A client span may have the name of the request that it forwards, or be a job itself.
  const all = [...scopeConditions(scope), '(kind != client || span:parentID = "")'].join(" && ");
  const total = await count(spansWith(all));
  const failure = failed && total ? await failuresOf(scope, all, failed, count) : null;
  let others = spansWith(all, failure && `!(${failure.condition})`);
  if (failure?.hasUnmarkedErrors) others = `(${withoutInnerFailures(others)})`;
  const remaining = failure && affected > failed ? await count(others) : total;
  // The span of a message that waited in a queue is like any other.
  const slow = incident.series.signal === "queue_wait" ? 0 : Math.min(affected - failed, remaining);
  const thresholdS =
    slow &&
    (await measure(
      `${others} | quantile_over_time(duration, ${(1 - (slow - 0.5) / remaining).toFixed(9)})`,
    ));
  const slowness = thresholdS ? `duration >= ${Math.round(thresholdS * 1e9)}ns` : "";
  const parts = [failure?.condition, slowness].filter(Boolean);
  const shared = { all, failed: failure?.query ?? "", isStored: total > 0 };
  if (failure?.hasUnmarkedErrors) {
    const queries = slowness ? [failure.query, spansWith(all, slowness)] : [failure.query];
    return { ...shared, selection: "", affected: unionOf(queries) };
  }
  const selection = parts.length > 1 ? `(${parts.join(" || ")})` : parts.join("");
  return { ...shared, selection, affected: selection && spansWith(all, selection) };
}

/**
 * Find the simplest query that accounts for the failed requests of an operation.
 *
 * @param {import("../services/span_filters.js").Scope} scope
 * @param {string} all
 * @param {number} failed
 * @param {(spans: string) => Promise<number>} count
 */
async function failuresOf(scope, all, failed, count) {
  const rejected = await count(spansWith(all, rejectedCondition()));
  let condition = failedCondition({ rejected });
  const marked = await count(spansWith(all, condition));
  if (marked < failed) {
    const query = requestQuery(scope, "failed", { rejected, hasUnmarkedErrors: true }, [all]);
    if ((await count(query)) > marked) return { condition, query, hasUnmarkedErrors: true };
  }
  // An incident about a surge of rejections counts them as its failures.
  if (rejected && marked < failed / 2)
    condition = `(${failedCondition({})} || ${rejectedCondition()})`;
  return { condition, query: spansWith(all, condition), hasUnmarkedErrors: false };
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
        traceql: conditions[at][key],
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
    .filter(({ own }) => own.selection);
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
    selection: spansWith(chosen.own.selection),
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
        conditions: [chosen.own.selection],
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
