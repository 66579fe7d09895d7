// @ts-check
// Error groups: the parts that the Overview, a service and the Errors view share.

/** @import { ErrorGroup, ErrorGroups, Incident } from "../../responses.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { exampleMark } from "../base/example_data.js";
import { ago, number, plural } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { isSymptom } from "../incidents/model.js";
import { viewParams } from "../services/urls.js";
import { isInTab } from "./listing.js";

const MAX_LISTED = 5;
export const PREFIXES = { exact: "", estimated: "≈ ", lower_bound: "≥ " };
const IMPACTS = {
  job: "A background job failed after its request had succeeded.",
  logged: "An exception in a log record, outside any failed trace.",
  retried: "An attempt of a job failed, and the job was queued again.",
  handled: "The root span succeeded or rejected the request.",
  background: "A client span outside any request, such as a worker's polling.",
};
const STATUS_MARKS = {
  regressed: ["warn", "regression"],
  resolved: ["good", "resolved"],
  ignored: ["quiet", "ignored"],
};

/** @param {ErrorGroup} group */
export function countText({ count, precision }) {
  return PREFIXES[precision] + number(count);
}

/** @param {ErrorGroup} group */
export function usersMark({ users }) {
  return (
    users &&
    h(
      "span",
      { class: "mark quiet", title: "Affected users in this time range" },
      PREFIXES[users.precision] + plural(users.count, "user"),
    )
  );
}

/**
 * Render the innermost line of the application.
 *
 * @param {ErrorGroup} group
 */
export function sourceLine({ frames }) {
  return (
    frames.length > 0 &&
    h(
      "span",
      { class: "evidence clamped", "data-testid": "error-line" },
      "at ",
      untrustedText(frames[0], "mono"),
    )
  );
}

/** @param {ErrorGroup} group */
export function impactMark({ impact }) {
  return (
    impact !== "request" &&
    h(
      "span",
      { class: `mark ${impact === "job" ? "error" : "quiet"}`, title: IMPACTS[impact] },
      impact === "job" ? "failed job" : impact,
    )
  );
}

/** @param {ErrorGroup} group */
export function statusMark({ status = "open" }) {
  return (
    status !== "open" &&
    h("span", { class: `mark ${STATUS_MARKS[status][0]}` }, STATUS_MARKS[status][1])
  );
}

/**
 * @param {ErrorGroups} result
 * @returns {HTMLElement[]} A notice if the analysis lags, or if the search for groups reached its limits.
 */
export function incompleteNotice({ complete, lagging, analysedTraces }) {
  if (complete) return [];
  const text = lagging
    ? "The newest or imported traces are still being analysed, so errors may be missing."
    : `The search stopped after ${plural(analysedTraces, "trace")}; older errors may be missing. Narrow the time range.`;
  return [h("p", { class: "hint" }, text)];
}

/**
 * Render a short list of unresolved groups. The symptoms of incidents are only counted, as are background errors if there are others.
 *
 * @param {ErrorGroups & {incidents?: Incident[]}} result
 * @param {TimeRange} range
 * @param {string} [service] The one to which the result is limited.
 */
export function drawErrorSummary(result, range, service, maxListed = MAX_LISTED) {
  if (result.lagging && !result.groups.length) return incompleteNotice(result);
  const params = { service, ...viewParams(range) };
  const groups = result.groups.filter((group) => isInTab(group, "unresolved"));
  if (!groups.length)
    return [
      h(
        "p",
        { class: "nothing" },
        `No ${result.groups.length ? "unresolved " : ""}error groups in this time range.`,
      ),
      ...incompleteNotice(result),
    ];
  const own = groups.filter((group) => !isSymptom(group, result.incidents ?? []));
  const foreground = own.filter(({ impact }) => impact !== "background");
  const listed = (foreground.length ? foreground : own).slice(0, maxListed);
  const items = listed.map((group) =>
    h(
      "li",
      { "data-testid": "error-group" },
      h(
        "a",
        { href: buildUrl("/errors", { group: group.id, ...params }), "data-nav": true },
        untrustedText(group.title, "main"),
      ),
      group.message && h("div", { class: "evidence clamped" }, untrustedText(group.message)),
      sourceLine(group),
      h(
        "p",
        {},
        impactMark(group) || h("span", { class: "mark error" }, "failed"),
        exampleMark(group.history?.environments ?? []),
        statusMark(group),
        usersMark(group),
        h(
          "span",
          {},
          `${countText(group)} ${group.impact === "logged" ? "record" : "trace"}${group.count === 1 ? "" : "s"}`,
        ),
        group.operation && untrustedName(group.operation),
        h("span", {}, ago(BigInt(group.lastInRangeUnixNano ?? group.lastSeenUnixNano), Date.now())),
      ),
    ),
  );
  const rest = groups.length - listed.length;
  const label = `${plural(rest, listed.length ? "more error group" : "error group")}${own.length < groups.length ? `, ${number(groups.length - own.length)} explained by incidents` : ""}`;
  const more = h(
    "p",
    { class: "hint" },
    h("a", { href: buildUrl("/errors", params), "data-nav": true }, label),
  );
  return [
    h("ul", { class: "entries" }, ...items),
    ...(listed.some(({ impact }) => impact === "request")
      ? [
          h(
            "p",
            { class: "hint" },
            "A trace counts if it has the error, even if a retry then succeeded.",
          ),
        ]
      : []),
    ...(rest ? [more] : []),
    ...incompleteNotice(result),
  ];
}
